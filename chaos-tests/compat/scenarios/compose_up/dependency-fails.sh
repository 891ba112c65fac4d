# `up` fails with the reason if a dependency cannot meet its condition, and does not start the dependent.
# Source: docker/compose, TestUpServiceUnhealthy and TestUpWithDependencyExit in pkg/e2e.
. "$COMPAT_DIR/compose.sh"
try() {
  services <<X
  db: {<<: *idle, $1}
  web: {<<: *idle, depends_on: {db: {condition: $2}}}
X
  says "dependency failed to start: .*|service \"db\" didn't.*" up -d; states
}
try 'healthcheck: {test: "false", interval: 100ms, retries: 1}' service_healthy
try 'command: sh -c "exit 3", healthcheck: {test: "false", interval: 1h}' service_healthy
try 'tty: true' service_healthy
try 'command: sh -c "exit 4"' service_completed_successfully
