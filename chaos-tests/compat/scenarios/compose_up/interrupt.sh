# Ctrl-C makes attached `up` stop the named service, but not its dependency.
# Source: docker/compose, TestUpDependenciesNotStopped in pkg/e2e.
. "$COMPAT_DIR/compose.sh"
services <<'X'
  db: *idle
  web: {<<: *idle, command: sh -c 'echo hello; exec sleep 600', depends_on: [db]}
X
set -m
docker compose up web >out 2>err &
retry grep hello out
kill -INT -- -$!; wait $!; echo "exit $?"
grep -o 'Gracefully Stopping.*force' err; states
