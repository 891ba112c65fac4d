# A file that is mounted inside another mount leaves an empty file as its mount point.
# Source: runc libcontainer/rootfs_linux.go (createMountpoint).
mkdir outer && echo text >file
docker run --rm -v "$PWD/outer:/a" -v "$PWD/file:/a/sub/file" busybox cat /a/sub/file
find outer -mindepth 1 -printf '%p %y %U\n' | sort
cat outer/sub/file
