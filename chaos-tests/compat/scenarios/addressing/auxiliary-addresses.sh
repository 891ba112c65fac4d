# Auxiliary addresses are given to no container, not even on request.
# Source: moby, ipamAllocateVersion in libnetwork/network.go.
quiet docker network create --subnet 10.7.0.0/24 --gateway 10.7.0.1 --aux-address a=10.7.0.2 --aux-address b=10.7.0.4 net
for name in one two; do quiet docker run -d --init --name $name --network net busybox sleep 300; done
addresses one two
fails_with 'already in use' docker run --rm --network net --ip 10.7.0.4 busybox true
docker network inspect -f '{{json .IPAM.Config}}' net
