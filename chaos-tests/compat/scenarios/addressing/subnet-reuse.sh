# dockerd 26 continues after the last subnet that it chose, even if a lower one has become free.
# Source: moby, allocatePredefinedPool in libnetwork/ipam/allocator.go.
reset_daemon
quiet docker network create first
quiet docker network rm first
quiet docker network create second
subnets second
