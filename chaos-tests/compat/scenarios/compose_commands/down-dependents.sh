# Without a file, `down SERVICE` also removes the services that depend on it.
# Source: docker/compose, WithRootNodesAndDown in pkg/compose/dependencies.go.
. "$COMPAT_DIR/compose.sh"
services <<'X'
  db: *idle
  web: {<<: *idle, depends_on: [db]}
  other: *idle
X
compose up -d
steps -p app down -t 0 db; states
