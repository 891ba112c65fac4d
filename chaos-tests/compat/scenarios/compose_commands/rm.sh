# `rm` removes only the stopped containers, even if their service has others.
# Source: docker/compose, TestRm in pkg/e2e.
. "$COMPAT_DIR/compose.sh"
services <<<'  web: {<<: *idle, scale: 2}'
compose up -d
says 'No stopped containers' rm -f
docker stop app-web-1
docker compose rm -f; states
steps rm -sf; states
docker network ls --format '{{.Name}}' | grep app
