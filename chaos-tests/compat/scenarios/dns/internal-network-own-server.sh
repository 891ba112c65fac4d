# A container on an internal network can use a --dns server on that network.
# Source: moby, TestInternalNetworkLocalDNS.
. "$COMPAT_DIR/dns.sh"
quiet docker network create --internal --subnet 10.50.0.0/24 inner
idle server --network inner --ip 10.50.0.53
idle client --network inner --dns 10.50.0.53
enter server
dns_server 10.50.0.53 inside
enter client
query who.example TXT
