# Queries from an internal network reach no outside server until the container also joins another network.
# Source: moby, TestInternalNetworkDNS.
. "$COMPAT_DIR/dns.sh"
dns_server 10.98.0.254 lan
dns_server 127.0.0.53
printf 'nameserver %s\n' 127.0.0.53 10.98.0.254 >/etc/resolv.conf
quiet docker network create --internal inner
quiet docker network create outer
idle client --network inner
enter client
lookup client isolated.example
quiet docker network connect outer client
lookup connected.example
quiet docker network disconnect outer client
lookup disconnected.example
cat 127.0.0.53.log 10.98.0.254.log
