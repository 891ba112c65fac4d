# A loopback name server in the host's resolv.conf is queried from the host's namespace.
# Source: moby, TransformForIntNS in libnetwork/internal/resolvconf/resolvconf.go.
. "$COMPAT_DIR/dns.sh"
dns_server 127.0.0.53
echo 'nameserver 127.0.0.53' >/etc/resolv.conf
quiet docker network create net
idle client --network net
enter client
query who.example TXT
query +tcp who.example TXT
