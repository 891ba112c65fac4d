# Networks get 172.18.0.0/16 to 172.31.0.0/16, then the /20 subnets of 192.168.0.0/16. Creation fails when no subnet is
# left, and the subnet of a removed network is used again.
# Source: moby, libnetwork/ipamutils/utils.go.
reset_daemon
for n in $(seq 30); do quiet docker network create "net$n"; done
subnets net{1,2,13,14,15,16,30}
fails_with 'address pool' docker network create full
quiet docker network rm net2
quiet docker network create again
subnets again
