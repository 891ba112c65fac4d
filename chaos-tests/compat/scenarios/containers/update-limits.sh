# `update` changes the given limits of a running container, keeps the others, and survives a restart.
# Source: TestUpdateMemory, TestUpdateCPUQuota and TestUpdatePidsLimit in moby's integration/container.
limits() {
  docker inspect -f '{{with .HostConfig}}{{.Memory}} {{.MemorySwap}} {{.NanoCpus}} {{.CpuShares}} {{json .PidsLimit}}{{end}}' box
  docker exec box sh -c 'cd /sys/fs/cgroup; cat memory.max pids.max || cat memory/memory.limit_in_bytes pids/pids.max' | xargs
}
quiet docker run -d --name box --network none -m 64m --memory-swap 128m --cpu-shares 512 busybox sleep 300
limits
docker update -m 100m --pids-limit 50 box
limits
docker update -m 200m --memory-swap 300m --cpus 0.5 box
quiet docker restart -t 0 box
limits
docker update --pids-limit -1 box
limits
