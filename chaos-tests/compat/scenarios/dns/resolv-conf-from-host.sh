# Each network mode derives resolv.conf from the host's file in its own way.
# Source: moby, libnetwork/sandbox_dns_unix.go and libnetwork/internal/resolvconf/resolvconf.go.
. "$COMPAT_DIR/dns.sh"
cat >/etc/resolv.conf <<'CONF'
; comment
nameserver 127.0.0.1
nameserver 10.98.0.254
nameserver 2001:db8::53
nameserver junk
search old.test
domain corp.test
options timeout:1
options rotate ndots:bad
sortlist 10.0.0.0
CONF
quiet docker network create net
for network in bridge net host none; do
  echo "== $network"
  docker run --rm --network $network busybox cat /etc/resolv.conf | settings
done
