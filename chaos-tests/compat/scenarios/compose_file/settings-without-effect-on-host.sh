# Settings that the IPC mode or the host's security modules make pointless are accepted.
# Source: moby, daemon/daemon_unix.go (parseSecurityOpt, verifyPlatformContainerSettings).
. "$COMPAT_DIR/scenarios/compose_file/functions.bash"
service 'network_mode: none, ipc: host, shm_size: 1g,
  security_opt: ["label:type:container_runtime_t", label=nested, apparmor=docker-default], blkio_config: {weight: 300}'
up
inspect '{{.State.Status}}'
