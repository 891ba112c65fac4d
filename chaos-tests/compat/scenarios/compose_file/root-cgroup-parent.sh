# With `cgroup_parent: /`, the container's cgroup is directly below the root.
# Source: moby, WithCgroups in daemon/oci_linux.go.
. "$COMPAT_DIR/scenarios/compose_file/functions.bash"
service 'network_mode: none, cgroup_parent: /, cgroup: host'
up
inside 'cut -d: -f3 /proc/self/cgroup' | grep -m1 -x "/$(inspect '{{.Id}}')"
