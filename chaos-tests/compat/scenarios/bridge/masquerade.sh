# Outbound traffic has the host's address, unless enable_ip_masquerade is false.
# Source: https://docs.docker.com/engine/network/drivers/bridge/#options
quiet docker network create --subnet 10.71.0.0/24 left
quiet docker network create --subnet 10.72.0.0/24 -o com.docker.network.bridge.enable_ip_masquerade=false right
box one --network left
box two --network right --ip 10.72.0.20
lan ip route add 10.72.0.0/24 via 10.98.0.1
trap 'lan ip route del 10.72.0.0/24' EXIT
serve lan 7000
ask one 10.98.0.254 7000
ask one 10.98.0.254 7000 udp
ask two 10.98.0.254 7000
