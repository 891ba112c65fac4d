# exec --privileged has more capabilities, but keeps the container's seccomp filter.
# Source: moby TestExecWithPrivileged; moby daemon/exec_linux.go.
quiet docker run -d --name box --cap-drop ALL busybox sleep 300
status docker exec box mknod /tmp/node b 8 0
status docker exec --privileged box mknod /tmp/node b 8 0
docker exec --privileged box grep Seccomp: /proc/self/status
