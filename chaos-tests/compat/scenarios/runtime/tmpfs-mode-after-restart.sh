# A tmpfs on a path that the image lacks has mode 1777. After a restart, it has the mode of its mount point.
# Source: runc tests/integration/mounts.bats ("tmpfs mount mode=1777 default").
docker run --name box --tmpfs /new busybox sh -c 'stat -c %a /new; ls /new; touch /new/file'
docker start -a box
