# Namespaced sysctls can be set, with dots or slashes. Others are rejected.
# Source: moby TestRunSysctls, TestNISDomainname and TestUnprivilegedPortsAndPing.
docker run --rm --sysctl net.core.somaxconn=1000 --sysctl kernel.shmmax=123456 --sysctl fs.mqueue.msg_max=20 \
  --sysctl 'net.ipv4.ip_local_port_range=2000 3000' --domainname example.test busybox sh -c 'cd /proc/sys
  cat net/core/somaxconn kernel/shmmax fs/mqueue/msg_max kernel/domainname net/ipv4/ip_local_port_range \
    net/ipv4/ip_unprivileged_port_start net/ipv4/ping_group_range'
mentions 'missing: no such file' docker run --rm --sysctl net.missing=1 busybox true
mentions 'invalid argument' docker run --rm --sysctl net.core.somaxconn=text busybox true
mentions 'net.core.somaxconn' docker run --rm --network host --sysctl net.core.somaxconn=1000 busybox true
cat >compose.yaml <<'END'
services:
  box:
    image: busybox
    network_mode: none
    sysctls: {kernel.domainname: other.test, net/core/somaxconn: 1001}
END
docker compose run --rm -T box cat /proc/sys/kernel/domainname /proc/sys/net/core/somaxconn
