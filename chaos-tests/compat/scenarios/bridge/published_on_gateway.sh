# A port that is published on a gateway address is for containers and the host, and closed on the LAN address.
# Source: https://docs.docker.com/engine/network/port-publishing/
quiet docker network create --subnet 10.71.0.0/24 left
quiet docker network create --subnet 10.72.0.0/24 right
box server --network left -p 10.72.0.1:8080:80
box client --network right
serve server
ask client 10.72.0.1 8080
ask host 10.72.0.1 8080
try lan 10.98.0.1 8080
