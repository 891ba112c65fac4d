# A container reaches the host's services at its gateway and at the host's other addresses, but not on loopback.
# Source: https://docs.docker.com/engine/network/drivers/bridge/
quiet docker network create --subnet 10.71.0.0/24 net
box one --network net --ip 10.71.0.10
serve host 7000
serve one
ask one 10.71.0.1 7000
ask one 10.71.0.1 7000 udp
ask one 10.98.0.1 7000
ask host 10.71.0.10
at one sysctl -qw net.ipv4.conf.all.route_localnet=1
at one ip address flush dev lo
at one ip route add 127.0.0.0/8 via 10.71.0.1
try one 127.0.0.1 7000
