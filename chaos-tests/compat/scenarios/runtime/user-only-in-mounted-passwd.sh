# Docker cannot find a user or group whose name is only in a mounted /etc/passwd or /etc/group.
# Source: moby daemon/oci_linux.go (getUser).
echo 'me:x:1000:1000::/home/me:/bin/sh' >passwd
printf 'me:x:1000:\nrender:x:107:\nvideo:x:44:me\n' >group
mounts=(-v "$PWD/passwd:/etc/passwd:ro" -v "$PWD/group:/etc/group:ro")
docker run --rm "${mounts[@]}" -u me --group-add render busybox sh -c 'id; echo $HOME' || echo "exit $?"
quiet docker run -d --name box "${mounts[@]}" busybox sleep 300
docker exec -u me box id 2>/dev/null | grep ^uid || echo failed
