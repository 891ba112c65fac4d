# With inhibit_ipv4, the bridge has no address, and another member of the bridge can be the gateway.
# Source: https://docs.docker.com/engine/network/drivers/bridge/#skip-bridge-ip-address-configuration
quiet docker network create --subnet 10.71.0.0/24 -o com.docker.network.bridge.name=br-bare \
  -o com.docker.network.bridge.inhibit_ipv4=true net
box one --network net
box router --network net
ip -o -4 address show br-bare | wc -l
docker exec one ip route | grep default
at router ip address add 10.71.0.1/24 dev eth0
serve router
ask one 10.71.0.1
