# A container on the default bridge switches to the embedded server when it joins another network, and keeps it until a restart.
# Source: moby, startResolver and rebuildDNS in libnetwork/sandbox_dns_unix.go.
. "$COMPAT_DIR/dns.sh"
dns_server 10.98.0.254 lan
quiet docker network create net
idle client
quiet docker network connect net client
docker exec client cat /etc/resolv.conf | settings
enter client
lookup client client.bridge www.example
quiet docker network disconnect net client
docker exec client cat /etc/resolv.conf | settings
lookup client www.example
quiet docker restart -t 0 client
docker exec client cat /etc/resolv.conf | settings
