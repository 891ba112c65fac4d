# Pruning, untagging and the networks `host` and `none` have events.
# Source: moby daemon/prune.go and daemon/images/image_delete.go.
since=$(date +%s.%N)
for network in host none; do quiet docker run --network $network busybox true; done
quiet docker container prune -f
quiet docker tag busybox other; quiet docker rmi other
events_since "$since" -f type=network --format '{{.Action}} {{json .Actor.Attributes}}'
events_since "$since" -f event=prune -f event=untag --format '{{.Type}} {{.Action}} {{json .Actor}}'
