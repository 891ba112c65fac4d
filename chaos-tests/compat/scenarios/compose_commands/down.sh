# `down` removes the containers and the network, and with a service name only that service.
# Source: docker/compose, TestLocalComposeUp in pkg/e2e.
. "$COMPAT_DIR/compose.sh"
services <<'X'
  db: *idle
  web: {<<: *idle, depends_on: [db]}
X
compose up -d
steps down web; states
steps down
docker network ls --format '{{.Name}}' | grep -c app
steps down
says 'no such service: nobody' down nobody
