# Only a running container keeps a network from being removed or pruned.
# Source: moby, TestDockerNetworkDeleteMultiple; https://docs.docker.com/reference/cli/docker/network/prune/
for name in busy idle unused spare; do quiet docker network create $name; done
quiet docker network create --label keep labelled
quiet docker run -d --init --network busy busybox sleep 300
quiet docker run --network idle busybox true
fails_with 'has active endpoints' docker network rm busy
docker network rm spare busy missing 2>/dev/null
echo "exit $?"
status docker network rm -f missing
docker network prune -f --filter 'label!=keep' | sort
docker network ls --filter type=custom --format '{{.Name}}'
