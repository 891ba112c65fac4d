# A chosen subnet avoids the host's interfaces, its on-link routes and its name servers.
# Source: moby, FindAvailableNetwork in libnetwork/netutils/utils_linux.go.
reset_daemon
trap 'ip link delete office; ip route delete 172.19.7.0/24' EXIT
ip link add office type bridge
ip address add 172.18.5.1/24 dev office
ip link set office up
ip route add 172.19.7.0/24 dev eth0
echo 'nameserver 172.20.0.53' >/etc/resolv.conf
quiet docker network create first
subnets first
