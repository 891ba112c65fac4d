# On Docker, `update` ignores 0, and cannot raise the memory limit above the swap limit that the first one implied.
# Source: `UpdateContainer` in moby's container/container_unix.go.
quiet docker create --name box -m 64m --cpus 0.5 busybox
status docker update -m 200m box
status docker update --cpus 0 box
docker inspect -f '{{with .HostConfig}}{{.Memory}} {{.MemorySwap}} {{.NanoCpus}}{{end}}' box
