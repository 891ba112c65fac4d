# `ls` counts containers by state, and ignores containers that only use an image of the project.
# Source: docker/compose, TestStartStop in pkg/e2e.
. "$COMPAT_DIR/compose.sh"
printf 'FROM busybox\nLABEL com.docker.compose.project=app com.docker.compose.service=web\n' | build_image labelled
quiet docker run -d --init --name bystander labelled sleep 600
services <<<'  web: {<<: *idle, scale: 2}'
docker compose ls -q
compose up -d; quiet docker stop app-web-2
docker compose ls --format json; docker compose ls -a --format json
docker compose ps --format '{{.Name}}'
compose down --remove-orphans; states
