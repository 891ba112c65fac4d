# `logs` selects by service and index, and omits one-off containers.
# Source: docker/compose, TestLocalComposeLogs in pkg/e2e.
. "$COMPAT_DIR/compose.sh"
services <<'X'
  one: {image: busybox, command: echo hello, scale: 2}
  two: {image: busybox, command: echo world}
X
compose up; compose run two echo once
show() { docker compose logs "$@" >out; plain_log out | sort; }
show; show --index 2 one; show --no-log-prefix two
says 'requires one service' logs --index 1
