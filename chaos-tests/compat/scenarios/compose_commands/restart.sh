# `restart` also restarts the dependents with `restart: true`, once the dependency is healthy.
# Source: docker/compose, TestRestartWithDependencies in pkg/e2e.
. "$COMPAT_DIR/compose.sh"
services <<'X'
  db: {<<: *idle, healthcheck: {test: "true", interval: 200ms}}
  follows: {<<: *idle, depends_on: {db: {condition: service_healthy, restart: true}}}
  stays: {<<: *idle, depends_on: [db]}
X
compose up -d
steps restart db
steps restart --no-deps -t 0 db
steps -p app restart follows
