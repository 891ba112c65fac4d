# A container has its own cgroup in every hierarchy, also for `exec`, and cannot write to it.
# Source: TestCgroupNamespacesRunHostMode and TestCgroupNamespacesRunPrivateMode in moby's integration/container.
id=$(docker run -d --network none --cgroupns host busybox sleep 300)
for pid in 1 self; do docker exec "$id" cat /proc/$pid/cgroup | grep -E '^0:|systemd|memory|pids' | grep -vc "/$id$"; done
docker exec "$id" sh -c 'for dir in /sys/fs/cgroup/*/; do mkdir $dir/child && echo created $dir; done'
docker exec -w /sys/fs/cgroup "$id" sh -c '[ -e cgroup.controllers ] && mkdir child && echo created on cgroup v2'
docker run --rm --network none --cgroupns private busybox cut -d: -f3 /proc/self/cgroup | sort -u
quiet docker rm -f "$id"
find /sys/fs/cgroup -name "$id" | wc -l
