# The bridge has the chosen name, which firewall rules can match, and the name is free again after the network is removed.
# Source: https://docs.docker.com/engine/network/drivers/bridge/#options
create() { quiet docker network create --subnet "$1" -o com.docker.network.bridge.name=br-shop net; }
create 10.71.0.0/24
ip -o -4 address show br-shop | grep -o 'br-shop *inet [^ ]*'
status docker network create -o com.docker.network.bridge.name=br-shop again
box one --network net -p 8080:80
serve one
serve lan 7000
ask one 10.98.0.254 7000
ask lan 10.98.0.1 8080
nft 'table ip admin { chain c { type filter hook forward priority -5; iifname br-shop tcp dport 7000 reject; }; }'
trap 'nft delete table ip admin' EXIT
try one 10.98.0.254 7000
quiet docker rm -f one
quiet docker network rm net
create 10.72.0.0/24
ip -o -4 address show br-shop | grep -o 'br-shop *inet [^ ]*'
