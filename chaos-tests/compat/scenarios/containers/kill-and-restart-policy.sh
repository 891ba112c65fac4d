# The restart policy applies after `kill` only if the signal is neither SIGKILL nor the container's stop signal.
# Source: TestKillWithStopSignalAndRestartPolicies in moby's integration/container.
quiet docker run -d --name box --network none --restart always --stop-signal USR1 busybox \
  sh -c 'trap "exit 3" USR1 TERM; touch /ready; while :; do sleep 1 & wait; done'
state() { docker inspect -f '{{.State.Status}} {{.State.ExitCode}} restarts={{.RestartCount}}' box; }
retry docker exec box rm /ready
quiet docker kill -s TERM box
retry docker exec box rm /ready
state
quiet docker kill -s USR1 box
retry has_state box '{{.State.Status}}' exited
state
quiet docker start box
quiet docker kill box
state
