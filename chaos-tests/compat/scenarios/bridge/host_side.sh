# A network is a Linux bridge that holds the gateway address and has one port per container. It goes with its network.
# Source: https://docs.docker.com/engine/network/drivers/bridge/
quiet docker network create --subnet 10.71.0.0/24 net
bridge=$(ip -o address show to 10.71.0.1 | cut -d' ' -f2)
ip -d -o link show "$bridge" | grep -o ' bridge forward_delay'
ip -o -4 address show "$bridge" | grep -o 'inet .* global'
box one --network net
box two --network net
ip route show 10.71.0.0/24 | sed "s/$bridge/BRIDGE/"
ls "/sys/class/net/$bridge/brif" | wc -l
quiet docker rm -f one two
quiet docker network rm net
retry test ! -e "/sys/class/net/$bridge"
ip route show 10.71.0.0/24
