# The default network is a bridge too, and its gateway is an address of the host from every network.
# Source: https://docs.docker.com/engine/network/drivers/bridge/
gateway=$(docker network inspect -f '{{(index .IPAM.Config 0).Gateway}}' bridge)
quiet docker network create --subnet 10.71.0.0/24 net
box other --network net --ip 10.71.0.10
serve host 7000
ask other "$gateway" 7000 | sed "s/$gateway/GATEWAY/"
box one
box two
docker exec one ip route show default | grep ^default | sed "s/$gateway/GATEWAY/"
status docker exec one arping -f -w 20 -I eth0 "$(docker exec two hostname -i)"
