# Docker chooses a subnet that the host reaches through a router, which cuts the host off from it. A route for a whole
# private range, as VPNs add, does not block the pools.
# Source: moby, CheckRouteOverlaps in libnetwork/netutils/utils_linux.go.
reset_daemon
trap 'ip route delete 172.16.0.0/12; ip route delete 172.19.7.0/24' EXIT
ip route add 172.16.0.0/12 via 10.98.0.254
ip route add 172.19.7.0/24 via 10.98.0.254
quiet docker network create first
quiet docker network create second
subnets first second
