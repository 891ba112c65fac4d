# Neighbours and the gateway answer ARP, an unused address does not, and a packet with a TTL of 1 arrives.
# Source: https://docs.docker.com/engine/network/drivers/bridge/
quiet docker network create --subnet 10.71.0.0/24 net
box one --network net --ip 10.71.0.10
box two --network net --ip 10.71.0.20
docker exec one arping -f -w 20 -I eth0 10.71.0.20 | grep -o 'reply from .*\]'
status docker exec one arping -f -w 20 -I eth0 10.71.0.1
status docker exec one arping -c 1 -w 1 -I eth0 10.71.0.99
status docker exec one ping -c 1 -W 20 -t 1 10.71.0.20
