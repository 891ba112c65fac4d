# Services are listed, filtered and found by name or ID.
# Sources: moby, TestSwarmServiceListFilter and TestSwarmServiceLsFilterMode; docker/cli, service/{list,formatter}_test.go.
. "$COMPAT_DIR/swarm.sh"
init_swarm
service web10 true --replicas 0 -l tier=front -l bare
service web9 true --constraint node.role==worker -l tier=back --replicas-max-per-node 2 \
  -p 9000:90/udp -p 8001-8003:81-83 -p 7000:70 -p 7001:70 -p mode=host,target=60,published=6000
service Agent true --mode global --constraint node.role==worker
retry has_state web9 '{{len .Endpoint.Ports}}' 7
id=$(docker service inspect -f '{{.ID}}' web9)

show service ls --format 'table {{.Name}}\t{{.Mode}}\t{{.Replicas}}\t{{.Image}}\t{{.Ports}}\t{{len .ID}}'
docker service ls -q | awk '{ print length }'
docker service ls -f name=web10 --format json | sed -E 's/"ID":"\w+"//'
show service ls -q --format '{{.Name}}'
for filter in name=web name=eb name=agent label=tier label=tier=back mode=global mode=other colour=red; do
  show service ls --format '{{.Name}}' -f $filter
done
show service ls --format '{{.Name}}' -f name=web9 -f name=Agent
show service ls --format '{{.Name}}' -f label=tier -f label=bare
docker service ls --format '{{.Name}}' -f "id=${id:0:9}"

echo '# lookups'
docker service inspect -f '{{.Spec.Name}}' "${id:0:9}"
show service inspect -f '{{.Spec.Name}}' agent
show service inspect web
show service inspect -f '{{.Spec.Name}}' web9 missing
show inspect --type service -f '{{.Spec.Name}}' web9
show service rm web10 missing Agent
show service ls --format '{{.Name}}'
