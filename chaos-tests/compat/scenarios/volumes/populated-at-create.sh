# A volume is populated when a container is created, and not again when it starts.
# Source: moby daemon/create_unix.go (populateVolumes); containers/podman#27720.
edit_image full 'mkdir data; touch data/file'
quiet docker create --name box -v named:/data full sh -c 'stat -c "%u:%g %a" /data; ls /data'
docker run --rm -v named:/mnt busybox sh -c 'ls /mnt; rm /mnt/file; chown 7:8 /mnt; chmod 700 /mnt'
docker start -a box
docker cp box:/data - | tar t
echo "a new container populates it again:"
docker run --rm -v named:/data full sh -c 'stat -c "%u:%g %a" /data; ls /data'
