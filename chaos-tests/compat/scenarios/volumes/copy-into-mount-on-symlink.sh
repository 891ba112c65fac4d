# cp reaches a volume on a dangling symlink before the container has ever run.
# Source: moby daemon/containerfs_linux.go (openContainerFS).
edit_image links 'ln -s ../srv/data var/data'
echo text >file
quiet docker create --name box -v named:/var/data/sub links true
quiet docker cp file box:/srv/data/sub/
docker run --rm -v named:/mnt busybox cat /mnt/file
