# Multicast reaches the neighbours that joined the group, with the sender's address.
# Source: moby/moby#3043.
quiet docker network create --subnet 10.71.0.0/24 net
box one --network net --ip 10.71.0.10
box two --network net --ip 10.71.0.20
serve two 80 239.1.2.3 224.0.0.251
for setting in 0 1; do
  bridge_netfilter $setting
  ask one 239.1.2.3 80 udp
  ask one 224.0.0.251 80 udp
done
