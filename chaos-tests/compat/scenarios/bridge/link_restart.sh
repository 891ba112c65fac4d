# After a container sets its interface down and up, its neighbours are reachable again and the default route is gone.
# Source: https://docs.docker.com/engine/network/drivers/bridge/
quiet docker network create --subnet 10.71.0.0/24 net
box one --network net --ip 10.71.0.10
box two --network net --ip 10.71.0.20
serve two
docker exec one sh -c 'ip link set eth0 down; ip link set eth0 up; ip route'
ask one 10.71.0.20
