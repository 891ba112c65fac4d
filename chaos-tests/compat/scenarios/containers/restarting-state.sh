# A container that waits for its restart counts as running, and `stop` ends the restarts.
# Source: TestStopContainerWithRestartPolicyAlways in moby's integration/container.
quiet docker run -d --name box --network none --restart always busybox false
is_restarting() {
  docker inspect -f '{{with .State}}{{.Status}} running={{.Running}} restarting={{.Restarting}} pid={{.Pid}} {{.ExitCode}}{{end}}' box >state
  grep restarting.running state
}
retry is_restarting
cat state
retry sh -c 'docker ps --filter status=restarting --format "{{.Status}}" | grep "^Restarting (1) .* ago$"'
status docker rm box
quiet docker stop box
retry has_state box '{{.State.Status}} {{.State.Restarting}}' 'exited false'
status docker rm box
