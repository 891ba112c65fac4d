# The host routes a subnet to a container, as for VPN peers, and traffic from that subnet keeps its source address.
# Source: https://docs.docker.com/engine/network/drivers/bridge/
quiet docker network create --subnet 10.71.0.0/24 net
box vpn --network net --ip 10.71.0.10
at vpn ip address add 10.8.0.2/32 dev lo
at vpn ip route replace default via 10.71.0.1 src 10.8.0.2
ip route add 10.8.0.0/24 via 10.71.0.10
lan ip route add 10.8.0.0/24 via 10.98.0.1
trap 'lan ip route del 10.8.0.0/24' EXIT
serve vpn
serve lan 7000
serve host 7001
ask host 10.8.0.2
ask vpn 10.98.0.254 7000
ask vpn 10.98.0.1 7001
