# The recipes that customize the ingress network and docker_gwbridge run without an error.
# Source: Docker's guide "Manage swarm service networks"; moby, TestSwarmIngressNetwork.
docker network rm -f docker_gwbridge >&2
quiet docker network create --subnet 10.59.0.0/24 -o com.docker.network.bridge.name=docker_gwbridge \
  -o com.docker.network.bridge.enable_icc=false docker_gwbridge
init_swarm
echo y | status docker network rm ingress
retry docker network create -d overlay --ingress --subnet 10.58.0.0/24 -o com.docker.network.driver.mtu=1200 entry >&2
docker network inspect -f '{{.Name}} {{.Driver}} {{.Scope}} {{.Ingress}}' entry
status docker network create -d overlay --ingress second
status docker network create --ingress local
docker network prune -f >&2
subnets entry
