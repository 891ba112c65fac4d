# With enable_icc=false, neighbours are reachable only through their published ports.
# Source: https://docs.docker.com/engine/network/drivers/bridge/#options
quiet docker network create -o com.docker.network.bridge.enable_icc=false --subnet 10.71.0.0/24 net
box one --network net --ip 10.71.0.10
box two --network net --ip 10.71.0.20 -p 8080:80
serve two
serve lan 7000
try one 10.71.0.20
try one 10.71.0.255 80 udp
ask one 10.98.0.1 8080
ask one 10.98.0.254 7000
ask host 10.71.0.20
at one ip route add 10.71.0.20 via 10.71.0.1
try one 10.71.0.20
