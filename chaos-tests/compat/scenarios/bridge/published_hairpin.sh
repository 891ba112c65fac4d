# A published port works from its own container, from a neighbour and from another network, with any br_netfilter setting.
# Source: https://docs.docker.com/engine/network/port-publishing/
quiet docker network create --subnet 10.71.0.0/24 left
quiet docker network create --subnet 10.72.0.0/24 right
box server --network left -p 8080:80
box neighbour --network left
box stranger --network right
serve server
for setting in 0 1; do
  bridge_netfilter $setting
  for client in server neighbour stranger; do
    for address in 10.98.0.1 10.71.0.1 10.72.0.1; do ask $client $address 8080; done
  done
done
