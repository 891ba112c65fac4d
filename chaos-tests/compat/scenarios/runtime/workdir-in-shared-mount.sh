# The working directory may be inside a bind mount with shared propagation.
# Source: moby TestContainerVolumesMountedAsShared; runc libcontainer/rootfs_linux.go (prepareRootfs).
mkdir host && mount -t tmpfs tmpfs host && mount --make-shared host
trap 'umount -R host' EXIT
docker run --rm -u 1000 -v "$PWD/host:/app:rshared" -w /app/work busybox sh -c 'readlink /proc/self/cwd; ls -d ../../etc'
docker run --rm -v /dev:/dev -w /dev busybox readlink /proc/self/cwd
