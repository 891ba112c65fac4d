# A second service cannot take the name of the first (moby, TestCreateServiceConflict).
init_swarm
quiet docker service create -d --no-resolve-image --name web busybox sleep 600
status docker service create -d --no-resolve-image --name web busybox sleep 1
retry sh -c 'docker service ls | grep 1/1'
docker service ls --format '{{.Name}} {{.Mode}} {{.Replicas}}'
