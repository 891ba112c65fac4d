# Runs dockerd in a container, and prints the memory limit of a container in that.
# On cgroup v2, the root cgroup must be empty before it can have children with limits.
if [ -e /sys/fs/cgroup/cgroup.procs ]; then mkdir /sys/fs/cgroup/init && echo $$ >/sys/fs/cgroup/init/cgroup.procs; fi
dockerd >/tmp/log 2>&1 &
tries=0
until docker ps >/dev/null 2>&1 || [ $tries = 600 ] || ! kill -0 $!; do
  tries=$((tries + 1))
  sleep 0.2
done
docker import /test/busybox.tar busybox >/dev/null
docker run --rm -m 64m --ulimit nofile=1024 busybox \
  sh -c 'cd /sys/fs/cgroup; cat memory.max 2>/dev/null || cat memory/memory.limit_in_bytes'
[ $? = 0 ] || cat /tmp/log
