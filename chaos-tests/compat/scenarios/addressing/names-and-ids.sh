# Network names are unique, and predefined networks cannot be created or removed. An ID prefix must be unambiguous.
# Source: moby, TestDockerNetworkCreatePredefined, TestDockerNetworkRmPredefined and TestDockerNetworkRunNetByID.
id=$(docker network create net)
fails_with 'already exists' docker network create net
for name in bridge host none default; do status docker network create $name; done
fails_with 'pre-defined network' docker network rm bridge
docker network inspect -f '{{.Name}}' "${id:0:10}"
status docker run --rm --network "${id:0:10}" busybox true
# With this many networks, two IDs start with the same character.
for n in $(seq 37); do
  prefix=$(docker network ls -q | cut -c1 | sort | uniq -d | head -1)
  [ -z "$prefix" ] || break
  quiet docker network create --subnet "10.7.$n.0/24" "net$n"
done
fails_with ambiguous docker network inspect "$prefix"
fails_with ambiguous docker network rm "$prefix"
