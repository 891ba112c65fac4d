# `restart` and `start` run an exited container again.
# Source: docker/compose, TestRestart in pkg/e2e.
. "$COMPAT_DIR/compose.sh"
services <<'X'
  job: {image: busybox, command: echo run}
X
compose up
steps restart; docker wait app-job-1
steps start; docker wait app-job-1
docker logs app-job-1
