# A published port works from the LAN and from each address of the host. Loopback clients appear as the gateway.
# Source: https://docs.docker.com/engine/network/port-publishing/
quiet docker network create --subnet 10.71.0.0/24 net
box server --network net -p 8080:80 -p 8080:80/udp
serve server
for protocol in tcp udp; do
  ask lan 10.98.0.1 8080 $protocol
  for address in 127.0.0.1 ::1 10.98.0.1 10.71.0.1; do ask host $address 8080 $protocol; done
done
