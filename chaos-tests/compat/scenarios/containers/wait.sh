# `wait` prints the exit code: immediately for a container that is not running, and otherwise when it exits.
# Source: TestWaitNonBlocked and TestWaitBlocked in moby's integration/container.
quiet docker create --name box --network none busybox sh -c 'until [ -e /go ]; do sleep 0.1; done; exit 7'
docker wait box
quiet docker start box
docker wait box >first &
docker wait box >second &
docker exec -d box touch /go
wait
cat first second
docker wait box box
