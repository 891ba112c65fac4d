# A container with a device outside /dev can be started again, also with a read-only root.
# Source: runc libcontainer/rootfs_linux.go (createDeviceNode).
docker run --name box --read-only --device /dev/zero:/zero busybox stat -c '%F %t:%T' /zero
docker start -a box
