# A memory reservation is a soft limit, which may exceed the host's memory.
# Source: docker/compose, pkg/compose/create.go (setReservations).
. "$COMPAT_DIR/scenarios/compose_file/functions.bash"
service 'network_mode: none, mem_reservation: 4096g'
up
inspect '{{.State.Status}} {{.HostConfig.MemoryReservation}}'
