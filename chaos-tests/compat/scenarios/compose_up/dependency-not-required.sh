# An optional dependency may be disabled or fail.
# Source: docker/compose, TestUpWithDependencyNotRequired in pkg/e2e.
. "$COMPAT_DIR/compose.sh"
services <<'X'
  db: {image: busybox, command: sh -c "exit 2", profiles: [extra], healthcheck: {test: "false", interval: 1h}}
  web: {<<: *idle, depends_on: {db: {condition: service_healthy, required: false}}}
X
steps up -d; compose down
says 'optional dependency .?"db.?" failed to start: container [^"]*' --profile extra up -d | tr -d '\\'; states
