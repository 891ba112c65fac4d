# `run` and `exec` read piped input, and keep standard output free of progress.
# Source: docker/compose, TestLocalComposeRun in pkg/e2e.
. "$COMPAT_DIR/compose.sh"
services <<'X'
  db: *idle
  web: {<<: *idle, depends_on: [db]}
X
echo one | docker compose run --rm web cat
echo two | docker compose exec -T db cat
states
