# Networks work on a host whose firewall drops forwarded packets by default, also with a named bridge.
# Source: https://docs.docker.com/engine/network/drivers/bridge/
policy=$(iptables -S FORWARD 2>/dev/null | awk 'NR == 1 { print $3 }')
iptables -P FORWARD DROP
trap 'iptables -P FORWARD ${policy:-ACCEPT}' EXIT
quiet docker network create -o com.docker.network.bridge.name=br-shop --subnet 10.71.0.0/24 net
box one --network net --ip 10.71.0.10
box two --network net --ip 10.71.0.20 -p 8080:80
serve two
serve lan 7000
ask one 10.71.0.20
ask one 10.98.0.254 7000
ask lan 10.98.0.1 8080
ask one 10.98.0.1 8080
