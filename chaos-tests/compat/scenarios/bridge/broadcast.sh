# Broadcasts reach the neighbours with the sender's address, and no other network.
# Source: moby/moby#3043.
quiet docker network create --subnet 10.71.0.0/24 net
box one --network net --ip 10.71.0.10
box two --network net --ip 10.71.0.20
quiet docker network create --subnet 10.72.0.0/24 other
box three --network other
serve two
for setting in 0 1; do
  bridge_netfilter $setting
  ask one 10.71.0.255 80 udp
  ask one 255.255.255.255 80 udp
done
ask host 10.71.0.255 80 udp
try three 255.255.255.255 80 udp
try three 10.71.0.255 80 udp
