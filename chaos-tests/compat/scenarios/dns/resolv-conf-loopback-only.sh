# If the host has only loopback name servers, the default bridge uses Google's public servers.
# Source: moby, TestRunDNSDefaultOptions and TestResolvConfLocalhostIPv6.
. "$COMPAT_DIR/dns.sh"
printf 'nameserver 127.0.0.1\nnameserver ::1\n' >/etc/resolv.conf
docker run --rm busybox cat /etc/resolv.conf | settings
