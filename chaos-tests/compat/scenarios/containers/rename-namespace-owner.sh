# A container joins the PID and IPC namespaces of the same owner after that owner's name has passed to another container.
# Source: `adaptSharedNamespaceContainer` in moby's daemon/daemon_unix.go.
run() { quiet docker run -d --name owner --network none --ipc shareable busybox sleep "$1"; }
run 300
docker exec owner touch /dev/shm/first
quiet docker create --name sharer --network none --pid container:owner --ipc container:owner busybox \
  sh -c 'xargs -0 </proc/1/cmdline; ls /dev/shm'
docker inspect -f '{{.HostConfig.PidMode}} {{.HostConfig.IpcMode}}' sharer
docker rename owner renamed
run 301
docker start -a sharer
