# `stop` sends the container's stop signal, or the one of `--signal`, and SIGKILL after the timeout.
# Source: TestStopContainerWithTimeout in moby's integration/container.
quiet docker run -d --name box --network none --stop-signal SIGUSR1 --stop-timeout 60 busybox \
  sh -c 'trap "exit 11" USR1; trap "exit 12" USR2; trap "" HUP; echo ready; while :; do sleep 1 & wait; done'
docker inspect -f '{{.Config.StopSignal}} {{.Config.StopTimeout}}' box
runs=0
is_ready() { [ "$(docker logs box | wc -l)" = $runs ]; }
for flags in '' '-s USR2 -t -1' '-s HUP -t 1'; do
  runs=$((runs + 1))
  quiet docker start box
  retry is_ready
  quiet docker stop $flags box
  docker wait box
done
