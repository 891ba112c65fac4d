# A bind mount may replace a standard device, or cover a device that the container also gets as a node.
# Source: runc tests/integration/dev.bats ("redundant default /dev/tty"); runc libcontainer/rootfs_linux.go (createDeviceNode).
mkdir nodes
docker run --rm -v /dev/urandom:/dev/random -v /dev/zero:/dev/both --device /dev/zero:/dev/both \
  -v "$PWD/nodes:/dev/nodes" --device /dev/full:/dev/nodes/full busybox stat -c '%n %t:%T' /dev/random /dev/both /dev/nodes/full
docker run --rm --privileged -v /dev/kmsg:/dev/kmsg -v /dev/null:/dev/null busybox stat -c '%n %t:%T' /dev/kmsg /dev/null
