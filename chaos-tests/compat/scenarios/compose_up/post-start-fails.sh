# A failed `post_start` hook fails `up`, but leaves the container running. The next `up` starts its dependents.
# Source: docker/compose, startServiceContainer in pkg/compose/convergence.go.
. "$COMPAT_DIR/compose.sh"
services <<'X'
  db: {<<: *idle, post_start: [{command: "false"}]}
  web: {<<: *idle, depends_on: [db]}
X
status docker compose up -d; states
status docker compose up -d; states
