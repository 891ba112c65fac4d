# A machine on the LAN that routes the subnet to the host cannot reach a port that is not published.
# Source: https://docs.docker.com/engine/network/port-publishing/
quiet docker network create --subnet 10.71.0.0/24 net
box server --network net --ip 10.71.0.10
serve server
policy=$(iptables -S FORWARD 2>/dev/null | awk 'NR == 1 { print $3 }')
# Docker sets this policy only if it had to enable forwarding itself.
iptables -P FORWARD DROP
lan ip route add 10.71.0.0/24 via 10.98.0.1
trap 'lan ip route del 10.71.0.0/24; iptables -P FORWARD ${policy:-ACCEPT}' EXIT
ask host 10.71.0.10
try lan 10.71.0.10
