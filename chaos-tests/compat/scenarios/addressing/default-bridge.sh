# The default network is 172.17.0.0/16 with the gateway 172.17.0.1, and containers get the addresses from .2 upward.
# Source: moby, TestDockerNetworkInspectDefault.
quiet docker run -d --init --name one busybox sleep 300
quiet docker run -d --init --name two busybox sleep 300
subnets bridge host none
addresses one two
docker network inspect -f '{{.Driver}} {{.Scope}} {{.IPAM.Driver}} {{.EnableIPv6}} {{.Internal}}' bridge host none
docker network inspect -f '{{range $key, $value := .Options}}{{println $key $value}}{{end}}' bridge | grep -v bridge.name
docker inspect -f '{{with .NetworkSettings}}{{.IPAddress}}/{{.IPPrefixLen}} {{.Gateway}} {{.MacAddress}}{{end}}' two
docker exec two ip -4 -o address show eth0 | awk '{ print $4 }'
