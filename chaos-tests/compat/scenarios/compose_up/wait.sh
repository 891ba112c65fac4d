# `--wait` waits for health, and accepts an exit only from a service that another one waits to complete.
# Source: docker/compose, TestUpWait in pkg/e2e.
. "$COMPAT_DIR/compose.sh"
services <<'X'
  job: {image: busybox, command: "true"}
  web: {<<: *idle, healthcheck: {test: "true", interval: 200ms}, depends_on: {job: {condition: service_completed_successfully}}}
  quits: {image: busybox, command: sleep 0.1, profiles: [other], healthcheck: {test: "false", interval: 1h}}
X
steps up --wait
says 'container app-quits-1 exited \(0\)' up --wait quits
