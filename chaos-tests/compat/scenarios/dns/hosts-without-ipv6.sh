# A container whose sysctls disable IPv6 has no IPv6 entries in its hosts file.
# Source: moby, TestEtcHostsIpv6.
. "$COMPAT_DIR/dns.sh"
docker run --rm --network none --sysctl net.ipv6.conf.all.disable_ipv6=1 --add-host six:2001:db8::1 \
  --add-host four:192.0.2.1 busybox cat /etc/hosts
