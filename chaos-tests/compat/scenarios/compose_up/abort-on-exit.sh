# `--abort-on-container-exit` stops the others and returns the first exit code.
# Source: docker/compose, TestCascadeStop in pkg/e2e.
. "$COMPAT_DIR/compose.sh"
services <<'X'
  idle: {<<: *idle, command: sh -c 'touch /d/up; exec sleep 600', volumes: [./d:/d]}
  job: {image: busybox, command: sh -c 'until test -e /d/up; do sleep 0.1; done; exit 5', volumes: [./d:/d]}
X
docker compose up --abort-on-container-exit >out 2>err; echo "exit $?"
plain_log out | grep .; grep -o 'Aborting on container exit...' err; states
