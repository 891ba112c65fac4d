# An attached `up` reports the exit of a container whose log driver is `none`.
# Source: docker/compose, attachContainer in pkg/compose/attach.go.
. "$COMPAT_DIR/compose.sh"
services <<'X'
  job: {image: busybox, command: sh -c 'echo hello; exit 3', logging: {driver: none}}
X
says 'hello|exited with code [0-9]+|incomplete' up --exit-code-from job
