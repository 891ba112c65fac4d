# `top` and `images` list the project's containers.
# Source: docker/compose, TestLocalComposeUp in pkg/e2e.
. "$COMPAT_DIR/compose.sh"
services <<<'  web: {image: busybox, command: sleep 600, stop_signal: SIGKILL}'
compose up -d
docker compose top | cut -c1-17
docker compose images | awk '{ print $1, $2, $3, $4 }'
docker compose images -q
