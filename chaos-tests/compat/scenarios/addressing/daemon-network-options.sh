# --default-network-opt sets driver options for new bridge networks. An option of the network takes precedence.
# Source: moby, TestDefaultNetworkOpts.
stop_daemon
start_daemon --default-network-opt bridge=com.docker.network.driver.mtu=1300
quiet docker network create plain
quiet docker network create -o com.docker.network.driver.mtu=1400 own
docker network inspect -f '{{json .Options}}' plain own
docker run --rm --network plain busybox cat /sys/class/net/eth0/mtu
