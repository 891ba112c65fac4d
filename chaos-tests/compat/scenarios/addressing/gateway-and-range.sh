# Containers get the lowest free address of the IP range. Without --gateway, the gateway takes the first one.
# Source: moby, TestDockerNetworkInspectCustomSpecified.
quiet docker network create --subnet 172.28.0.0/16 --ip-range 172.28.5.0/24 --gateway 172.28.5.254 given
quiet docker network create --subnet 10.7.0.0/24 --ip-range 10.7.0.128/25 chosen
quiet docker network create --subnet 10.8.0.0/24 --gateway 10.8.0.254 last
quiet docker run -d --init --name box --network given --network chosen --network last busybox sleep 300
addresses box
docker network inspect -f '{{json .IPAM.Config}}' given last
