# `logs -f` picks up containers that start later, and reports exits.
# Source: docker/compose, TestLocalComposeLogsFollow in pkg/e2e.
. "$COMPAT_DIR/compose.sh"
services <<'X'
  one: {<<: *idle, command: sh -c 'echo first; exec sleep 600'}
  two: {<<: *idle, command: sh -c 'for i in $$(seq 300); do echo second; sleep 0.5; done'}
X
compose up -d one
docker compose logs -f >out &
retry grep first out
compose up -d two; retry grep second out
compose stop; wait $!; echo "exit $?"
plain_log out | grep . | sort -u
