# A container that is only on an internal network is not reachable at a published port until it joins another network.
# Source: https://docs.docker.com/engine/network/#connecting-to-multiple-networks
quiet docker network create --internal --subnet 10.71.0.0/24 inside
quiet docker network create --subnet 10.72.0.0/24 outside
box server --network inside -p 8080:80
serve server
try host 127.0.0.1 8080
quiet docker network connect outside server
ask host 127.0.0.1 8080
ask lan 10.98.0.1 8080
