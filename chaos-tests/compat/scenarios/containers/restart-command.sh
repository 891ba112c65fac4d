# `restart` starts a container in any state, keeps its files and logs, and does not trigger `--rm`.
# Source: TestContainerWithAutoRemoveCanBeRestarted in moby's integration/container.
quiet docker create --rm --name box --network none --init busybox sh -c 'echo run >>/runs; wc -l </runs; sleep 300'
for runs in 1 2; do
  docker restart box
  retry sh -c "docker logs box | grep -x $runs"
  docker inspect -f '{{.State.Status}} {{.State.ExitCode}} restarts={{.RestartCount}}' box
done
docker logs box
quiet docker stop box
retry sh -c '! docker inspect box'
