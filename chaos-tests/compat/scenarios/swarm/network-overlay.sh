# What clients read about an overlay network: its peers, its services, a task's attachment and its events.
# Source: moby, TestOverlayAttachable, TestSwarmContainerEndpointOptions, TestSwarmContainerAttachByNetworkId,
# TestDockerNetworkReConnect, TestInspectNetwork and TestSwarmClusterEventsNetwork.
services() {
  docker network inspect -v mesh \
    -f '{{range $name, $it := .Services}}{{range .Tasks}}{{$name}} on {{index .Info "Host IP"}}{{println}}{{end}}{{end}}' |
    grep ^web
}

init_swarm
since=$(date +%s.%N)
id=$(docker network create -d overlay --attachable --subnet 10.57.0.0/24 mesh)
# With an image ID, dockerd does not wait for a registry.
quiet docker service create -d --no-resolve-image --name web --network mesh \
  --stop-signal KILL "$(docker image inspect -f "{{.Id}}" busybox)" sleep 300
retry services
services
docker network inspect -f '{{.Scope}} {{.Attachable}}{{range .Peers}} {{.IP}}{{end}}' mesh
docker inspect "$(docker service ps -q web)" -f '{{range .NetworksAttachments}}{{with .Network}}{{.Spec.Name}}
{{.Spec.DriverConfiguration.Name}} {{.Spec.Scope}} {{.Spec.Attachable}} {{.DriverState.Name}}
{{.IPAMOptions.Driver.Name}}{{range .IPAMOptions.Configs}} {{.Subnet}}{{end}}{{end}}{{end}}'

box one --network "$id" --network-alias first
status docker exec one ping -c 1 first
status docker network connect mesh one
status docker network create -d overlay mesh
status docker network rm mesh

quiet docker network create -d overlay unused
quiet docker network rm unused
events() { events_since "$since" -f type=network -f scope=swarm --format '{{.Scope}} {{.Action}} {{.Actor.Attributes.name}}'; }
removed() { events | grep -q remove; }
retry removed
events | grep -v -e update -e ingress
