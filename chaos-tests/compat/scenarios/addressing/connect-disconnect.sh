# Connecting adds an interface with the next or the given address.
# Source: moby, TestDockerNetworkConnectDisconnect.
quiet docker network create --subnet 10.7.0.0/24 --gateway 10.7.0.1 net
quiet docker run -d --init --name box busybox sleep 300
quiet docker network connect --ip 10.7.0.9 net box
fails_with 'already' docker network connect net box
status docker network connect host box
addresses box
docker exec box ip -4 -o address show scope global | awk '{ print $2, $4 }'
quiet docker network disconnect net box
fails_with 'is not connected' docker network disconnect net box
quiet docker network connect net box
addresses box
