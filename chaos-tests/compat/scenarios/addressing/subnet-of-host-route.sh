# A subnet that the user chooses may overlap a route of the host.
# Source: moby, requestPoolHelper in libnetwork/network.go.
trap 'ip route delete 10.50.0.0/16' EXIT
ip route add 10.50.0.0/16 via 10.98.0.254
quiet docker network create --subnet 10.50.3.0/24 inside
docker run --rm --network inside busybox ip -4 -o address show eth0 | awk '{ print $4 }'
