# `rm` keeps volumes, `rm -v` removes the anonymous ones, and `container prune` removes matching stopped containers.
# Source: TestRemoveContainerWithVolume in moby's integration/container, and TestPruneContainerLabel in integration-cli.
for name in aa bb cc; do quiet docker create --name $name -l name=$name -v /anonymous -v named:/named busybox; done
count() { echo "containers: $(docker ps -a --format '{{.Names}}' | xargs), volumes: $(docker volume ls -q | wc -l)"; }
docker rm -v aa
count
docker container prune -f --filter until=1h
docker container prune -f --filter 'label!=name=bb'
count
docker rm bb
count
