# Recreating a dependency stops the dependents with `restart: true` until it is healthy again.
# Source: docker/compose, TestRestartWithDependencies in pkg/e2e.
. "$COMPAT_DIR/compose.sh"
services <<'X'
  db: {<<: *idle, labels: {v: "${V:-1}"}, healthcheck: {test: "true", interval: 200ms}}
  follows: {<<: *idle, depends_on: {db: {condition: service_healthy, restart: true}}}
  stays: {<<: *idle, depends_on: {db: {condition: service_healthy}}}
X
compose up -d; new_containers
V=2 steps up -d; new_containers
before=$(docker inspect -f '{{.State.StartedAt}}' app-follows-1)
V=3 steps up -d db
status has_state app-follows-1 '{{.State.StartedAt}}' "$before"
