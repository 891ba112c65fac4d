#!/bin/sh
# Tests a node on which udev runs and a firewall denies incoming connections by default.
# shellcheck source=/dev/null disable=SC2154
. "$(dirname "$0")/start.sh"
mount -t cgroup2 cgroup2 /sys/fs/cgroup

# udev derives MAC addresses from the machine ID.
echo 0123456789abcdef0123456789abcdef >/etc/machine-id
/lib/systemd/systemd-udevd --daemon --resolve-names=never 2>/dev/null

mkdir /run/netns
ip netns add outside
ip -batch - <<'END'
link add cable type veth peer name cable netns outside
address add 10.9.0.1/24 dev cable
link set cable up
END
ip -netns outside -batch - <<'END'
address add 10.9.0.2/24 dev cable
link set cable up
END

nft -f - <<'END'
table inet host {
  chain input {
    type filter hook input priority 0
    ct state established,related accept
    iif lo accept
    tcp dport 8080 accept
    reject
  }
}
END

daemon
orca import "$own/busybox.tar" busybox >/dev/null
orca run -d --init --name web -p 8080:80 -p 8090:80 busybox httpd -f -h /var/data >/dev/null
udevadm settle --timeout 600

section kernel
uname -r

# 3 is NET_ADDR_SET: udev has replaced the address that the kernel chose.
section udev
cat /sys/class/net/cable/addr_assign_type

ask() { ip netns exec outside curl --silent --noproxy '*' --max-time 30 "$@"; }
section open-port
ask --retry 5 --retry-all-errors http://10.9.0.1:8080/seed
section closed-port
ask http://10.9.0.1:8090/seed
code

# Before Linux 6.3, no seal protects the mode of a file in memory. PID 1 of this container runs the shims' executable.
section chmod
run --cap-drop ALL busybox /proc/self/exe init sh -c 'test /proc/1/exe -ef /bin/busybox || echo reached; chmod 0 /proc/1/exe'
section next-start
run --init busybox echo started
finish
