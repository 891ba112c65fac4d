# A paused container can be stopped, restarted and killed.
# Source: TestPauseStopPausedContainer in moby's integration/container.
quiet docker run -d --name box --network none --init busybox sh -c 'touch /ready; exec sleep 300'
for command in stop restart kill; do
  quiet docker start box
  retry docker exec box rm /ready
  quiet docker pause box
  quiet docker $command box
  docker inspect -f "$command: {{.State.Status}} paused={{.State.Paused}} {{.State.ExitCode}}" box
done
