# A PTR query returns CONTAINER.NETWORK. Other addresses are forwarded, also those in the subnet.
# Source: moby, handlePTRQuery in libnetwork/resolver.go.
. "$COMPAT_DIR/dns.sh"
dns_server 10.98.0.254 lan
quiet docker network create --subnet 10.50.0.0/24 net
idle Db --network net --ip 10.50.0.9 --hostname pg --network-alias store
enter Db
for address in 10.50.0.9 10.50.0.77 192.0.2.1; do echo "$address: $(query -x $address)"; done
