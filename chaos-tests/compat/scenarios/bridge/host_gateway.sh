# The name that --add-host maps to host-gateway reaches the host's services and published ports.
# Source: https://docs.docker.com/engine/network/port-publishing/
quiet docker network create --subnet 10.71.0.0/24 left
quiet docker network create --subnet 10.72.0.0/24 right
box server --network right -p 8080:80
box client --network left --ip 10.71.0.10 --add-host host.docker.internal:host-gateway
serve server
serve host 7000
address=$(docker exec client awk '/host.docker.internal/ { print $1; exit }' /etc/hosts)
for port in 7000 8080; do ask client "$address" $port | sed "s/$address/HOST/"; done
