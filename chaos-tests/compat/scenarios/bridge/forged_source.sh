# A container that takes an address of another network still cannot reach that network.
# Source: https://docs.docker.com/engine/network/drivers/bridge/
quiet docker network create --subnet 10.71.0.0/24 left
quiet docker network create --subnet 10.72.0.0/24 right
box one --network left --ip 10.71.0.10
box two --network right --ip 10.72.0.20
serve two
at one ip address add 10.72.0.30/32 dev eth0
at one ip route add 10.72.0.20 via 10.71.0.1 src 10.72.0.30
try one 10.72.0.20 80 udp
echo "packets received: $(at two awk '/^Udp: [0-9]/ { print $2 }' /proc/net/snmp)"
