# Neighbours see the chosen MAC address, and the gateway keeps its own while containers come and go.
# Source: https://docs.docker.com/engine/network/drivers/bridge/
quiet docker network create --subnet 10.71.0.0/24 net
box one --network net --ip 10.71.0.10
mac_of() { docker exec one arping -f -w 20 -I eth0 "$1" | grep -o '\[.*\]' | tail -1; }
before=$(mac_of 10.71.0.1)
box two --network net --ip 10.71.0.20 --mac-address 02:00:00:00:00:07
mac_of 10.71.0.20
docker inspect -f '{{.NetworkSettings.Networks.net.MacAddress}}' two
status test "$before" = "$(mac_of 10.71.0.1)"
