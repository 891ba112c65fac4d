# A network with IPv6 provides both default routes, even if an IPv4-only network comes first by name.
# Source: Endpoint.Less in moby/moby, libnetwork/sandbox.go.
quiet docker network create --subnet 10.71.0.0/24 a
quiet docker network create --subnet 10.72.0.0/24 --ipv6 --subnet fd00:72::/64 b
box one --network a
quiet docker network connect b one
at one ip route show default
at one ip -6 route show default
