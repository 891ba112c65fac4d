# Limits, the device filter and a pause survive `systemctl daemon-reload`, also after `update`.
. "$COMPAT_DIR/scenarios/systemd/functions.bash"
reload() {
  quiet systemctl daemon-reload
  # Starting a unit makes systemd apply the settings of its siblings.
  quiet systemd-run --scope --slice "$(systemctl show -P Slice "$(scope_of box)")" -p CPUWeight=50 true
}
limits() { docker exec -w /sys/fs/cgroup box cat memory.max memory.swap.max pids.max cpu.max cpuset.cpus | xargs; }

box box --network none -m 64m --memory-swap 96m --pids-limit 50 --cpus 0.5 --cpuset-cpus 0
reload
limits

quiet docker update -m 80m --memory-swap 96m --pids-limit 60 --cpus 0.75 box
quiet docker pause box
reload
grep frozen "$(cgroup_of box)/cgroup.events"
quiet docker unpause box
limits

quiet docker exec box mknod /dev/other c 1 11
fails_with 'not permitted' docker exec box sh -c 'true >/dev/other'
