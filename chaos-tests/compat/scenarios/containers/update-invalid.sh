# `update` rejects invalid limits and changes nothing.
# Source: TestUpdateContainerInvalidValue, TestUpdateInvalidSwapMemory and TestUpdateWithNanoCPUs in moby's integration-cli.
quiet docker run -d --rm --name box --network none -m 64m --memory-swap 100m --cpus 0.5 busybox sleep 300
for flags in '' '-m 1m' '-m 200m' '--memory-swap 32m' '--cpu-quota 50000' '--cpus 9999' \
  '--cpuset-cpus 9999' '--restart always'; do
  echo "$flags: $(status docker update $flags box)"
done
docker inspect -f '{{with .HostConfig}}{{.Memory}} {{.MemorySwap}} {{.NanoCpus}} {{.CpuQuota}} {{.RestartPolicy.Name}}{{end}}' box
