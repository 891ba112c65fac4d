# The subnet is on-link with a broadcast address, the default route goes to the gateway, and there is no policy routing.
# Source: https://docs.docker.com/engine/network/drivers/bridge/
quiet docker network create --subnet 10.71.0.0/24 net
box one --network net --ip 10.71.0.10
docker exec one sh -c 'ip -4 -o address show eth0 | cut -d" " -f2-12 | cut -d\\ -f1; ip route; ip rule; cat /sys/class/net/eth0/mtu'
at one ip route
docker exec one cat /sys/class/net/eth0/address
