# `kill -s` accepts a signal's name in any case, with or without SIG, or its number.
# Source: TestKillContainer in moby's integration/container.
quiet docker run -d --name box --network none busybox \
  sh -c 'for s in 1 10 12 15 37; do trap "echo $s" $s; done; echo ready; while :; do sleep 1 & wait; done'
lines=1
has_lines() { [ "$(docker logs box | wc -l)" = $lines ]; }
retry has_lines
for signal in HUP sigusr1 12 SIGTERM RTMIN+3; do
  quiet docker kill -s $signal box
  lines=$((lines + 1))
  retry has_lines
done
docker logs box
docker inspect -f '{{.State.Status}}' box
