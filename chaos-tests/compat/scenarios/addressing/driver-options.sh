# Unknown driver options are stored and ignored. Known ones are validated, and booleans are parsed as in Go.
# Source: moby, TestDockerNetworkDriverOptions, and fromLabels in libnetwork/drivers/bridge/bridge_linux.go.
status docker network create -o colour=red -o com.docker.network.enable_ipv6=false \
  -o com.docker.network.bridge.enable_ip_masquerade=1 -o com.docker.network.bridge.enable_icc=True net
docker network inspect -f '{{json .Options}}' net
status docker run --rm --network net busybox true
status docker network create -d macvlan -o parent=eth0 -o colour=red --subnet 10.7.0.0/24 lan
status docker network create -o com.docker.network.driver.mtu=0 zero
status docker network create --ipam-opt colour=red ipam
docker network inspect -f '{{json .IPAM.Options}}' ipam
status docker network create -o com.docker.network.driver.mtu=big bad
status docker network create -o com.docker.network.bridge.enable_icc=maybe bad
