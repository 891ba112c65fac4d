# Queries are forwarded from the container's address, over the transport that the client used.
# Source: moby, dialExtDNS in libnetwork/resolver.go.
. "$COMPAT_DIR/dns.sh"
dns_server 10.98.0.254 lan
quiet docker network create --subnet 10.50.0.0/24 net
idle server --network net --ip 10.50.0.53
idle client --network net --dns 10.50.0.53
enter server
dns_server 10.50.0.53 inside
query who.example TXT
query +tcp who.example TXT
enter client
query who.example TXT
query +tcp who.example TXT
