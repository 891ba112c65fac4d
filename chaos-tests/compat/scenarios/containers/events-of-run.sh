# `run --rm` emits the events of the container, its network and its volume in order.
# Source: TestEventsContainerEvents, TestVolumeEvents and TestNetworkEvents in moby's integration-cli.
since=$(date +%s.%N)
status docker run --rm --name box -l a=1 -v data:/data:ro busybox sh -c 'exit 3'
has_event() { events_since "$since" --filter event=destroy | grep .; }
retry has_event
events_since "$since" --format '{{.Type}} {{.Action}} {{json .Actor.Attributes}}' | sed -E 's/(execDuration":")[0-9]+/\1N/'
