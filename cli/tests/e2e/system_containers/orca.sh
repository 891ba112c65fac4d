# Runs Orca in a container, and prints the memory limit of a container in that. The argument is its network.
/test/orca daemon >/tmp/log 2>&1 &
tries=0
until /test/orca ps >/dev/null 2>&1 || [ $tries = 600 ]; do
  tries=$((tries + 1))
  sleep 0.2
done
/test/orca import /test/busybox.tar busybox >/dev/null
/test/orca run --rm -m 64m --network "${1:-host}" busybox \
  sh -c 'cd /sys/fs/cgroup; cat memory.max 2>/dev/null || cat memory/memory.limit_in_bytes'
[ $? = 0 ] || cat /tmp/log
