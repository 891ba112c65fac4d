# A container that exceeds its memory limit is killed, and the next start clears `OOMKilled`.
# Source: TestInspectOomKilledTrue in moby's integration/container.
since=$(date +%s.%N)
status docker run --name box --network none -m 16m --memory-swap 16m busybox \
  sh -c '[ -e /second ] && exec sleep 300; touch /second; x=a; for i in $(seq 13); do x=$x$x$x$x; done'
retry has_state box '{{.State.OOMKilled}} {{.State.ExitCode}}' 'true 137'
events_since "$since" --filter event=oom --format '{{.Action}}' | uniq
quiet docker start box
docker inspect -f '{{.State.OOMKilled}} {{.State.ExitCode}}' box
