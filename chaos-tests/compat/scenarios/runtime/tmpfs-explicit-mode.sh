# The mode option of a tmpfs on an existing directory. runc 1.1.5 ignores it, which later versions correct.
# Source: runc tests/integration/mounts.bats ("tmpfs mount explicit mode=").
docker run --rm --tmpfs /run:mode=1777 --mount type=tmpfs,dst=/var/log,tmpfs-mode=700 busybox stat -c '%n %a' /run /var/log
