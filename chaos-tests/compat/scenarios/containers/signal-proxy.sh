# An attached `run` forwards signals to the container, which emits a `kill` event.
# Source: `killWithSignal` in moby's daemon/kill.go.
since=$(date +%s.%N)
docker run --name box --network none busybox sh -c 'trap "echo got; exit 4" TERM; echo ready; sleep 100 & wait' >output &
client=$!
retry grep ready output
kill -TERM $client
wait $client
echo "exit $? $(xargs <output)"
events_since "$since" --filter event=kill --format '{{json .Actor.Attributes}}'
