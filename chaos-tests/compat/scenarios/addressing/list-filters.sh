# `network ls` sorts by name and filters by type, name, label, driver and use.
# Source: moby, TestDockerNetworkLsFilter.
quiet docker network create --label tier=front web
quiet docker network create --label tier=back db
quiet docker run -d --init --network db busybox sleep 300
docker network ls --format '{{.Name}} {{.Driver}} {{.Scope}} {{.IPv6}} {{.Internal}} {{.Labels}}'
for filter in type=custom type=builtin name=e label=tier label=tier=back driver=null dangling=true scope=swarm; do
  echo "$filter:" $(docker network ls --filter $filter --format '{{.Name}}')
done
