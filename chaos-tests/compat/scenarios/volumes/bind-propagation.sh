# Mounts propagate into a slave bind mount, in both directions with a shared one, and not at all by default.
# Source: moby TestContainerVolumesMountedAsShared and TestContainerVolumesMountedAsSlave.
mkdir host && mount -t tmpfs tmpfs host && mount --make-shared host && mkdir host/{in,out}
trap 'umount -R host' EXIT
quiet docker run -d --name box --privileged -v "$PWD/host:/private" -v "$PWD/host:/slave:rslave" -v "$PWD/host:/shared:rshared" \
  busybox sleep 300
mount -t tmpfs tmpfs host/in && touch host/in/from-host
docker exec box sh -c 'ls /*/in/*; mount -t tmpfs tmpfs /shared/out && touch /shared/out/from-container'
ls host/out
quiet docker rm -f box
