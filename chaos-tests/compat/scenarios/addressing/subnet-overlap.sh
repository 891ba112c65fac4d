# Subnets of networks cannot overlap. Any other part of the pools can be chosen, and is then skipped.
# Source: moby, TestDockerNetworkIPAMMultipleNetworks.
reset_daemon
quiet docker network create --subnet 172.30.0.0/24 fixed
quiet docker network create --subnet 172.18.200.0/24 early
for subnet in 172.30.0.0/24 172.30.0.128/25 172.30.0.0/16 172.17.5.0/24; do
  fails_with 'Pool overlaps with other one on this address space' docker network create --subnet $subnet other
done
quiet docker network create next
subnets fixed early next
