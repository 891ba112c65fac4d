# IPv6 is on-link too: neighbours, the gateway, link-local addresses and all-nodes multicast work.
# Source: https://docs.docker.com/engine/network/drivers/bridge/
quiet docker network create --subnet 10.71.0.0/24 --ipv6 --subnet fd00:71::/64 net
box one --network net --ip 10.71.0.10 --ip6 fd00:71::10
box two --network net --ip 10.71.0.20 --ip6 fd00:71::20
serve two
serve host 7000
retry sh -c '! docker exec one ip address | grep tentative && ! docker exec two ip address | grep tentative'
at one ip -6 route
ask one fd00:71::20
ask one fd00:71::1 7000
ask host fd00:71::20
ask one fe80::42:aff:fe47:14%eth0
ask one ff02::1%eth0 80 udp
