# After `kill` with a harmless signal, a container that is killed from the host restarts as its policy says.
# Source: moby/moby#11065.
quiet docker run -d --name box --network none --restart always --stop-signal TERM busybox sleep 300
quiet docker kill -s CONT box
kill -KILL "$(docker inspect -f '{{.State.Pid}}' box)"
retry has_state box '{{.State.Status}} {{.RestartCount}}' 'running 1'
docker inspect -f '{{.State.Status}} {{.RestartCount}}' box
