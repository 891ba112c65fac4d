# container_iface_prefix names the container's interface, and each prefix is numbered separately.
# Source: https://docs.docker.com/engine/network/drivers/bridge/#options
for n in 1 2; do
  quiet docker network create --subnet 10.7$n.0.0/24 -o com.docker.network.container_iface_prefix=lan net$n
done
quiet docker network create --subnet 10.73.0.0/24 plain
box one --network net1
quiet docker network connect plain one
quiet docker network connect net2 one
docker exec one ip -4 -o address show scope global | awk '{ print $2, $4 }' | sort
