# A working directory cannot be created in a read-only bind mount, but can be in a read-only volume that is populated.
# Source: runc libcontainer/rootfs_linux.go (prepareRootfs); moby daemon/create_unix.go.
mkdir -p host/exists
docker run --rm -v "$PWD/host:/app:ro" -w /app/exists busybox pwd
mentions 'read-only file system' docker run --rm -v "$PWD/host:/app:ro" -w /app/missing busybox pwd
docker run --rm -v data:/app:ro -w /app/missing busybox pwd
ls host
