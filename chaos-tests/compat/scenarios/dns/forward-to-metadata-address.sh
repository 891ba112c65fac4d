# A name server at a link-local address works, as on Google Cloud and Oracle Cloud.
# Source: moby, dialExtDNS in libnetwork/resolver.go.
. "$COMPAT_DIR/dns.sh"
lan ip address add 169.254.169.254/32 dev eth0
trap 'lan ip address del 169.254.169.254/32 dev eth0' EXIT
dns_server 169.254.169.254 lan
echo 'nameserver 169.254.169.254' >/etc/resolv.conf
quiet docker network create net
idle client --network net
enter client
query who.example TXT
query +tcp who.example TXT
docker run --rm busybox nslookup -type=a www.example | grep 203
