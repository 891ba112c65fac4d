# A container on two networks routes between them, and the server sees the client's address.
# Source: https://docs.docker.com/engine/network/#connecting-to-multiple-networks
quiet docker network create --subnet 10.71.0.0/24 left
quiet docker network create --subnet 10.72.0.0/24 right
box router --network left --ip 10.71.0.2 --sysctl net.ipv4.ip_forward=1
quiet docker network connect --ip 10.72.0.2 right router
box client --network left --ip 10.71.0.10
box server --network right --ip 10.72.0.20
quiet docker exec client ip route add 10.72.0.0/24 via 10.71.0.2
quiet docker exec server ip route add 10.71.0.0/24 via 10.72.0.2
serve server
for setting in 0 1; do
  bridge_netfilter $setting
  ask client 10.72.0.20
  ask client 10.72.0.20 80 udp
done
