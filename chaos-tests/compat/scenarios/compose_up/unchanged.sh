# `up` creates and starts containers once, and reports them as running afterwards.
# Source: docker/compose, TestPs and TestScaleDoesntRecreate in pkg/e2e.
. "$COMPAT_DIR/compose.sh"
services <<'X'
  db: *idle
  web: {<<: *idle, depends_on: [db]}
X
steps up -d; new_containers
steps up -d; new_containers
steps up -d --scale web=2; new_containers
steps up -d; states
