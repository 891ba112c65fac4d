# A command that only the container's capabilities make reachable can be started by any user.
# Source: runc libcontainer/init_linux.go (finalizeNamespace); moby daemon/oci_linux.go (WithCapabilities).
edit_image hidden 'mkdir -m 700 private; cp bin/busybox private/echo'
docker run --rm -u 1000 hidden /private/echo started || echo "exit $?"
docker run --rm -u 1000 -w /private hidden pwd
