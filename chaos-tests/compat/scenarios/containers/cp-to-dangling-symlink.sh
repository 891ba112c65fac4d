# `cp` to a dangling symlink creates its target, but not if the path ends with a slash.
# Source: containers/podman#3894.
echo text >file
quiet docker run -d --name box --network none busybox sleep 300
docker exec box sh -c 'cd /tmp; ln -s /tmp/target1 one; ln -s /tmp/target2 two'
status docker cp file box:/tmp/one
status docker cp file box:/tmp/two/
status docker cp file box:/tmp/three/
docker exec box sh -c 'stat -c "%n %F" /tmp/*'
