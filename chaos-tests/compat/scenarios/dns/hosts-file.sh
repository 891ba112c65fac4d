# The hosts and hostname files depend on the network mode.
# Source: moby, buildHostsFile in libnetwork/sandbox_dns_unix.go and TestLinksEtcHostsContentMatch.
. "$COMPAT_DIR/dns.sh"
quiet docker network create --subnet 10.50.0.0/24 --ipv6 --subnet fd00:50::/64 net
show() {
  echo "== $*"
  docker run --rm "$@" busybox cat /etc/hostname /etc/hosts
}
show --network net --ip 10.50.0.9 --ip6 fd00:50::9 --hostname web --domainname corp.test
show --network none --hostname web
show --network host
show --network host --hostname web --add-host db:192.0.2.1
