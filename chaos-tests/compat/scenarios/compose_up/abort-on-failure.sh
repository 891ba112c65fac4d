# `--abort-on-container-failure` ignores a container that succeeds.
# Source: docker/compose, TestCascadeFail in pkg/e2e.
. "$COMPAT_DIR/compose.sh"
services <<'X'
  good: {image: busybox, command: "true"}
  bad: {image: busybox, command: sh -c 'exit 111', depends_on: {good: {condition: service_completed_successfully}}}
X
says '[a-z]+-1 exited with code [0-9]+' up --abort-on-container-failure
