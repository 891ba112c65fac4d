# Functions for the scenarios about systemd.

# cgroup_of CONTAINER: prints the directory of a running container's cgroup.
cgroup_of() { sed 's|^0::|/sys/fs/cgroup|' "/proc/$(docker inspect -f '{{.State.Pid}}' "$1")/cgroup"; }

# scope_of CONTAINER: prints the scope that contains a running container.
scope_of() { cgroup_of "$1" | grep -o '[^/]*\.scope'; }

# A command that needs 64 MiB.
allocate='dd if=/dev/zero of=/dev/null bs=64M count=1'
