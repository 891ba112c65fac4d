# An address that no container was given can move between containers, as with VRRP, and works towards the outside.
# Source: https://docs.docker.com/engine/network/drivers/bridge/
quiet docker network create --subnet 10.71.0.0/24 net
box one --network net --ip 10.71.0.10
box two --network net --ip 10.71.0.20
box client --network net --ip 10.71.0.30
serve one
serve two
serve lan 7000
at one ip address add 10.71.0.100/24 dev eth0
ask client 10.71.0.100
ask host 10.71.0.100
at one ip address del 10.71.0.100/24 dev eth0
at two ip address add 10.71.0.100/24 dev eth0
quiet docker exec two arping -U -c 1 -I eth0 -s 10.71.0.100 10.71.0.100
ask client 10.71.0.100
ask host 10.71.0.100
at two ip route replace default via 10.71.0.1 src 10.71.0.100
ask two 10.98.0.254 7000
