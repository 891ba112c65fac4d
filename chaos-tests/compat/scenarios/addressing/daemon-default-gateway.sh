# --default-gateway and the auxiliary address DefaultGatewayIPv4 replace the host in the default route.
# Source: https://docs.docker.com/reference/cli/dockerd/
reset_daemon --bip 172.17.0.1/16 --default-gateway 172.17.0.2
docker network inspect -f '{{json .IPAM.Config}}' bridge
quiet docker network create --subnet 10.7.0.0/24 --aux-address DefaultGatewayIPv4=10.7.0.9 net
for network in bridge net; do
  box on-$network --network $network
  addresses on-$network
  docker exec on-$network ip route | grep default
done
