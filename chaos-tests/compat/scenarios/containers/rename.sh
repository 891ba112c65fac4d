# `rename` frees the old name, and rejects a name that is invalid, taken or unchanged.
# Source: the TestRename tests in moby's integration/container.
quiet docker run -d --name old --network none busybox sleep 300
since=$(date +%s.%N)
docker rename old new
docker inspect -f '{{.Name}} {{.State.Status}}' new
status docker inspect old
quiet docker create --name old busybox
for name in old new in:valid '' x /slash; do echo "$name: $(status docker rename new "$name")"; done
docker ps -a --format '{{.Names}}'
events_since "$since" --filter event=rename --format '{{json .Actor.Attributes}}'
