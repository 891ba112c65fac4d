# --init has no effect on a container that does not have its own PID namespace.
# Source: moby daemon/oci_linux.go (withCommonOptions).
docker run --rm --init --pid host busybox sh -c 'ls /sbin/docker-init 2>/dev/null || echo "no init"'
