# `stop -t` overrides a shorter grace period, and the container gets one signal.
# Source: docker/compose, stopContainer in pkg/compose/down.go.
. "$COMPAT_DIR/compose.sh"
services <<'X'
  slow:
    image: busybox
    command: sh -c 'trap "echo term; stop=1" TERM; echo ready; while [ -z "$$stop" ]; do sleep 0.1; done; sleep 1; exit 7'
    stop_grace_period: 0s
X
compose up -d; retry sh -c 'docker logs app-slow-1 | grep ready'
compose stop -t 60
docker inspect -f '{{.State.ExitCode}}' app-slow-1; docker logs app-slow-1
