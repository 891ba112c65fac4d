# A container cannot be connected with an address that is outside the subnet or in use.
# Source: moby, TestDockerNetworkConnectFailsNoInspectChange.
quiet docker network create --subnet 10.7.0.0/24 --gateway 10.7.0.1 net
quiet docker run -d --init --name box busybox sleep 300
status docker network connect --ip 10.8.0.9 net box
fails_with 'already in use' docker network connect --ip 10.7.0.1 net box
docker exec box ip -4 -o address show scope global | awk '{ print $2, $4 }'
addresses box
