# A container on two networks can use either address as the source of outbound traffic.
# Source: https://docs.docker.com/engine/network/#connecting-to-multiple-networks
quiet docker network create --subnet 10.71.0.0/24 left
quiet docker network create --subnet 10.72.0.0/24 right
box one --network left --ip 10.71.0.10
quiet docker network connect --ip 10.72.0.10 right one
at one sysctl -qw net.ipv4.conf.{all,eth0,eth1}.rp_filter=0
at one ip route replace default via 10.71.0.1 src 10.72.0.10
serve host 7000
serve lan 7001
ask one 10.98.0.1 7000
ask one 10.98.0.254 7001
