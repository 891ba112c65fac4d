# `wait` waits for all containers of the services, and returns the last exit code.
# Source: docker/compose, TestWaitOnFaster and TestWaitAndDrop in pkg/e2e.
. "$COMPAT_DIR/compose.sh"
services <<'X'
  idle: *idle
  job: {image: busybox, command: sh -c 'until test -e /d/go; do sleep 0.1; done; exit 3', volumes: [./d:/d]}
X
compose up -d
# The pause gives `wait` time to find the running container.
(sleep 8; touch d/go) &
docker compose wait --down-project job; echo "exit $?"; states
says 'no containers for project "app"' wait job
