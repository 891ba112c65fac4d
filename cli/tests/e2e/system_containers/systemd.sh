# Boots systemd in the image `systemd`, and prints the results in sections. Needs the functions `section` and `orca`.
inside() { orca exec box sh -c "$1"; }
await() {
  tries=0
  until inside "$1" >/dev/null || [ $tries = 600 ]; do
    tries=$((tries + 1))
    sleep 0.2
  done
}
# The mount of the host's cgroups is what instructions for Docker ask for. It must have no effect.
orca run -d --name box --network "$network" --stop-timeout 120 -m 256m --pids-limit 200 \
  -v /sys/fs/cgroup:/sys/fs/cgroup systemd /sbin/init >/dev/null
id=$(orca inspect -f '{{.Id}}' box)
section boot
await 'systemctl show -p Version'
inside 'systemctl is-system-running --wait; systemctl --failed --plain --no-legend; systemd-detect-virt -qc && echo container'
section service
inside 'printf "[Service]\nExecStartPre=echo hello\nExecStart=sleep 1000\nExecStop=touch /stopped\n" >/etc/systemd/system/demo.service
  systemctl start demo && systemctl is-active demo
  grep ^0: /proc/$(systemctl show --value -p MainPID demo)/cgroup'
await 'journalctl -o cat | grep -x hello'
inside 'journalctl -o cat | grep -x hello'
section host-cgroups
find /sys/fs/cgroup -name demo.service | grep -vc "/$id/"
section limits
# On the host, this prints the limits that are enforced.
limits() { for file in memory.max memory.limit_in_bytes pids.max; do
  cat /sys/fs/cgroup/orca-*/"$id"/$file /sys/fs/cgroup/*/orca-*/"$id"/$file 2>/dev/null
done; }
inside 'cd /sys/fs/cgroup; for file in memory.max pids.max pids/pids.max ../pids.max; do echo max >$file; done
  echo -1 >memory/memory.limit_in_bytes' >/dev/null
limits
orca update -m 300m --memory-swap 600m --pids-limit 300 box >/dev/null
limits
inside 'cd /sys/fs/cgroup; cat pids.max 2>/dev/null || cat pids/pids.max'
section escape
inside 'find /sys/fs/cgroup -name "orca-*" -o -name release_agent | wc -l; mount -t cgroup2 none /mnt 2>/dev/null || echo no-mount'
# These cgroups are nested deeper than the longest path.
inside 'cd /sys/fs/cgroup; [ ! -d systemd ] || cd systemd
  perl -e "for (1..30) { mkdir q(x) x 200 or die; chdir q(x) x 200 or die } print qq(nested\n)"'
section shutdown
orca stop box >/dev/null
orca inspect -f '{{.State.ExitCode}}' box
orca diff box | grep stopped
find /sys/fs/cgroup -name "$id" | wc -l
orca rm box >/dev/null
