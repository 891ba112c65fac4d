# `up` fails instead of waiting forever for a dependency that keeps crashing.
# Source: docker/compose, isServiceHealthy in pkg/compose/convergence.go.
. "$COMPAT_DIR/compose.sh"
services <<'X'
  db: {image: busybox, command: "false", restart: always, healthcheck: {test: "false", interval: 1h}}
  web: {<<: *idle, depends_on: {db: {condition: service_healthy}}}
X
says 'dependency failed to start' up -d
docker inspect -f '{{.State.Status}}' app-web-1
