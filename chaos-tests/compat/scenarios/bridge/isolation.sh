# Containers on different networks cannot reach each other's addresses, not even at a published port's target.
# Source: https://docs.docker.com/engine/network/drivers/bridge/
quiet docker network create --subnet 10.71.0.0/24 left
quiet docker network create --subnet 10.72.0.0/24 right
box one --network left --ip 10.71.0.10
box two --network right --ip 10.72.0.20 -p 8080:80
serve two
ask host 10.72.0.20
for setting in 0 1; do
  bridge_netfilter $setting
  try one 10.72.0.20
  try one 10.72.0.20 80 udp
done
