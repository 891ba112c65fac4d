# host_binding_ipv4 is the host address of the ports that name none.
# Source: https://docs.docker.com/engine/network/drivers/bridge/#options
quiet docker network create --subnet 10.71.0.0/24 -o com.docker.network.bridge.host_binding_ipv4=127.0.0.1 net
box server --network net -p 8080:80 -p 10.98.0.1:8081:80
serve server
docker port server | sort
ask host 127.0.0.1 8080
try lan 10.98.0.1 8080
ask lan 10.98.0.1 8081
