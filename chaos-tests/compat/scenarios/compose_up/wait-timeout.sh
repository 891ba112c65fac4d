# `--wait-timeout` limits the wait, and leaves the containers running.
# Source: docker/compose, start in pkg/compose/start.go.
. "$COMPAT_DIR/compose.sh"
services <<'X'
  web: {<<: *idle, healthcheck: {test: "false", interval: 1h}}
X
compose up -d
says 'application not healthy after 1s' up --wait --wait-timeout 1; states
