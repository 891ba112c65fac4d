# `stop` reports only the selected containers, and `start` only those that it starts.
# Source: docker/compose, TestStartStopWithDependencies and TestStopAlreadyStopped in pkg/e2e.
. "$COMPAT_DIR/compose.sh"
services <<'X'
  db: *idle
  web: {<<: *idle, depends_on: [db]}
X
compose up -d
steps stop web; steps stop web; states
steps start
steps stop
steps -p app start web; states
