# `--exit-code-from` returns that service's code, even if the abort has stopped it.
# Source: docker/compose, TestUpExitCodeFrom and TestUpExitCodeFromContainerKilled in pkg/e2e.
. "$COMPAT_DIR/compose.sh"
services <<'X'
  test: {<<: *idle, command: sh -c 'touch /d/up; exec sleep 600', volumes: [./d:/d]}
  failure: {image: busybox, command: sh -c 'until test -e /d/up; do sleep 0.1; done; exit 42', volumes: [./d:/d], depends_on: [test]}
X
status docker compose up --exit-code-from test; states
status docker compose up --exit-code-from failure failure; states
says 'no such service: nobody' up --exit-code-from nobody
