# HOME comes from a mounted /etc/passwd. The IDs of a user that the image knows, or of a number, do not.
# Source: moby daemon/oci_linux.go (getUser); runc libcontainer/init_linux.go.
printf 'root:x:0:0::/admin:/bin/sh\nme:x:1000:1000::/home/me:/bin/sh\nwww-data:x:82:82::/srv:/bin/sh\n' >passwd
show='echo $(id -u):$(id -g) $HOME'
quiet docker run -d --name box -u 1000 -v "$PWD/passwd:/etc/passwd:ro" busybox sh -c "$show; exec sleep 300"
retry sh -c 'docker logs box | grep .'
docker logs box
docker exec box sh -c "$show"
for user in 0 1000 www-data postgres; do docker exec -u $user box sh -c "$show"; done
