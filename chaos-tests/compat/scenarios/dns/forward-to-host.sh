# A name server on the host's LAN address works for containers on every kind of bridge network.
# Source: moby, dialExtDNS in libnetwork/resolver.go.
. "$COMPAT_DIR/dns.sh"
dns_server 10.98.0.1
echo 'nameserver 10.98.0.1' >/etc/resolv.conf
quiet docker network create net
idle client --network net
enter client
query who.example TXT
docker run --rm busybox nslookup -type=a www.example | grep 203
