# On an internal network, containers reach each other and the gateway, but nothing outside even with a default route.
# Source: https://docs.docker.com/engine/network/#connecting-to-multiple-networks
quiet docker network create --internal --subnet 10.71.0.0/24 net
box one --network net --ip 10.71.0.10
box two --network net --ip 10.71.0.20
serve two
serve host 7000
serve lan 7001
docker exec one ip route
ask one 10.71.0.20
ask one 10.71.0.1 7000
ask host 10.71.0.20
quiet docker exec one ip route add default via 10.71.0.1
lan ip route add 10.71.0.0/24 via 10.98.0.1
trap 'lan ip route del 10.71.0.0/24' EXIT
try one 10.98.0.254 7001
