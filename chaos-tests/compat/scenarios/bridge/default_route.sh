# The default route uses the first network by name that is not internal, whatever the order of connecting.
# Source: Endpoint.Less in moby/moby, libnetwork/sandbox.go.
quiet docker network create --subnet 10.71.0.0/24 --internal a
quiet docker network create --subnet 10.72.0.0/24 b
quiet docker network create --subnet 10.73.0.0/24 c
quiet docker network create --subnet 10.74.0.0/24 d
box one --network c
default() { echo "$1: $(docker exec one ip route | grep ^default)"; }
default c
for network in a d b; do
  quiet docker network connect $network one
  default "connect $network"
done
for network in b c; do
  quiet docker network disconnect $network one
  default "disconnect $network"
done
