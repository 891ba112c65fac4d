# A container cannot start while its network has no free address, but it can be created.
# Source: moby, libnetwork/endpoint.go.
quiet docker network create --subnet 10.7.0.0/30 tiny
quiet docker run -d --init --name one --network tiny busybox sleep 300
status docker create --init --name two --network tiny busybox sleep 300
fails_with 'no available IPv4 addresses' docker start two
quiet docker rm -f one
status docker start two
addresses two
