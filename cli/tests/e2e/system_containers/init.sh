#!/bin/sh
# PID 1 of a User-Mode Linux guest with cgroup v2 and AppArmor. Writes only to tmpfs.
section() { echo "== $1"; }
own=$(dirname "$0") vm=$(dirname "$0")/vm network=host
mount -t proc proc /proc && mount -t sysfs sysfs /sys && mount -t tmpfs tmpfs /run && mount -t tmpfs -o size=800m tmpfs "$vm"
# Kernel messages would end up in the sections.
echo 1 >/proc/sys/kernel/printk
busybox insmod /usr/lib/uml/modules/"$(uname -r)"/kernel/fs/overlayfs/overlay.ko
mount -t cgroup2 cgroup2 /sys/fs/cgroup
mount -t securityfs securityfs /sys/kernel/security
ip link set lo up
export ORCA_HOST=unix:///run/orca/orca.sock NO_COLOR=1 ORCA_NO_DEMO_IMAGE=true
orca() { "$own/orca" "$@" 2>&1; }

"$own/orca" daemon --data-dir "$vm/data" --run-dir /run/orca >"$vm/log" 2>&1 &
tries=0
until orca ps -q >/dev/null || [ $tries = 600 ]; do
  tries=$((tries + 1))
  sleep 0.1
done
orca import "$own/busybox.tar" busybox >/dev/null
section nested
orca run --rm --privileged --network host -v "$own:/test:ro" -v /var/lib/orca busybox sh /test/orca.sh
orca import "$own/systemd.tar" systemd >/dev/null
. "$own/systemd.sh"
section daemon-log
grep -E 'ERROR|WARN' "$vm/log"
section done
echo o >/proc/sysrq-trigger
sleep 60
