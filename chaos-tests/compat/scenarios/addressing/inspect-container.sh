# The top-level addresses of NetworkSettings describe only the default network. DNS names exist only on other networks.
# Source: moby, TestInspectAPIMultipleNetworks.
show() {
  docker inspect -f '{{with .NetworkSettings}}top [{{.IPAddress}}] [{{.Gateway}}] [{{.MacAddress}}]{{range $name, $on := .Networks}}
{{$name}} [{{.IPAddress}}] [{{.MacAddress}}] aliases [{{range .Aliases}}{{.}}{{end}}] {{json .DNSNames}}{{end}}{{end}}' box | sed -E 's/"[0-9a-f]{12}"/SHORT_ID/g'
}
quiet docker network create --subnet 10.7.0.0/24 --gateway 10.7.0.1 net
quiet docker run -d --init --name box --hostname machine --network net --network-alias web busybox sleep 300
show
quiet docker network connect bridge box
show
