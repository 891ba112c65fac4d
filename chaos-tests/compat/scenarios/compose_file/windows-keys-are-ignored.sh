# Attributes for Windows containers and Podman's user namespace modes are accepted.
# Source: moby, daemon/daemon_unix.go (verifyPlatformContainerResources).
. "$COMPAT_DIR/scenarios/compose_file/functions.bash"
service 'network_mode: none, cpu_count: 2, cpu_percent: 50, credential_spec: {file: spec.json}, userns_mode: keep-id, runtime: runc'
up
inside 'id -u'
