# Limits under deploy.resources and on the service reach the container's configuration.
# Source: docker/compose, pkg/compose/create.go (getDeployResources).
. "$COMPAT_DIR/scenarios/compose_file/functions.bash"
service 'network_mode: none, cpu_shares: 512, cpuset: "0", memswap_limit: -1, mem_swappiness: -1,
  deploy: {resources: {limits: {cpus: "0.5", memory: 64M, pids: 20}, reservations: {memory: 32M}}}'
up
inspect '{{with .HostConfig}}{{.NanoCpus}} {{.CpuShares}} {{.CpusetCpus}} {{.Memory}} {{.MemorySwap}} {{.MemoryReservation}} {{.PidsLimit}}{{end}}'
inside 'cat /sys/fs/cgroup/pids.max /sys/fs/cgroup/pids/pids.max 2>/dev/null'
