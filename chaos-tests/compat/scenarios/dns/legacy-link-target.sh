# On the default bridge, the target of a link must exist at creation and run at start, on that network.
# Source: moby, TestLinksInvalidContainerTarget and setupLinkedContainers in daemon/container_operations_unix.go.
. "$COMPAT_DIR/dns.sh"
status docker run --rm --link missing busybox true
quiet docker create --name stopped busybox sleep 1d
quiet docker create --name client --link stopped busybox true
docker start client 2>&1 | grep -ci 'cannot link to a non running container'
quiet docker start stopped
status docker start -a client
quiet docker network create net
idle elsewhere --network net
status docker run --rm --link elsewhere busybox true
