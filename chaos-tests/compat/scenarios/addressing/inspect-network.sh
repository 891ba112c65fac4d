# `network inspect` shows the settings of a network and its running containers.
# Source: moby, TestDockerNetworkInspectCustomUnspecified.
quiet docker network create --subnet 10.7.0.0/24 --gateway 10.7.0.1 --label tier=back --internal --attachable net
quiet docker run -d --init --name box --network net busybox sleep 300
quiet docker create --name idle --network net busybox true
docker network inspect -f '{{.Name}} {{.Scope}} {{.Driver}} {{.EnableIPv6}} {{.Internal}} {{.Attachable}} {{.Ingress}}
{{json .IPAM}}
{{json .Options}} {{json .Labels}} {{json .ConfigFrom}} {{.ConfigOnly}}
{{range .Containers}}{{.Name}} {{.IPv4Address}} {{.MacAddress}} {{json .IPv6Address}}{{end}}' net
status docker network inspect net missing
