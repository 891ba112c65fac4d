# exec finds a user that the container has added.
# Source: moby daemon/exec_linux.go (execSetPlatformOpt).
quiet docker run -d --name box busybox sleep 300
quiet docker exec box sh -c 'echo new:x:500:501::/new:/bin/sh >>/etc/passwd; echo extra:x:502:new >>/etc/group'
docker exec -u new box sh -c 'id -G; echo $HOME'
