# A container with masquerading is the default gateway of a neighbour, as VPN gateways are.
# Source: https://docs.docker.com/engine/network/#connecting-to-multiple-networks
quiet docker network create --subnet 10.71.0.0/24 left
quiet docker network create --subnet 10.72.0.0/24 right
box gateway --network left --ip 10.71.0.2 --sysctl net.ipv4.ip_forward=1
quiet docker network connect --ip 10.72.0.2 right gateway
at gateway ip route replace default via 10.72.0.1
at gateway nft 'table ip t { chain c { type nat hook postrouting priority 100; oifname eth1 masquerade; }; }'
box client --network left --ip 10.71.0.10
quiet docker exec client ip route replace default via 10.71.0.2
serve lan 7000
serve host 7001
for setting in 0 1; do
  bridge_netfilter $setting
  ask client 10.98.0.254 7000
done
ask client 10.98.0.1 7001
