# --dns, --dns-search and --dns-option each replace the host's setting.
# Source: moby, TestRunDNSOptions, TestRunDNSRepeatOptions and TestRunDNSInHostMode.
. "$COMPAT_DIR/dns.sh"
printf 'nameserver 10.98.0.254\nsearch corp.test\noptions rotate\n' >/etc/resolv.conf
quiet docker network create net
show() {
  echo "== $*"
  docker run --rm "$@" busybox cat /etc/resolv.conf | settings
}
show --dns 127.0.0.1 --dns 2001:db8::53 --dns-search a.test --dns-search b.test
show --network net --dns 192.0.2.1 --dns-search . --dns-option ndots:3 --dns-option edns0
show --network net --dns-option timeout:1
show --network host --dns 192.0.2.1
