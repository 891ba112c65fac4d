# Names resolve on a network that was removed and created again with another subnet.
# Source: containers/dnsname#54.
. "$COMPAT_DIR/dns.sh"
for subnet in 10.71.0.0/24 10.72.0.0/24; do
  quiet docker network create --subnet $subnet net
  idle one --network net
  enter one
  inside dig @127.0.0.11 +short +time=30 one
  quiet docker rm -f one
  quiet docker network rm net
done
