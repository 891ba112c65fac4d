# A name has an AAAA record only on an IPv6 network. Elsewhere the response is empty and the query is not forwarded.
# Source: moby, handleIPQuery in libnetwork/resolver.go.
. "$COMPAT_DIR/dns.sh"
dns_server 10.98.0.254 lan
quiet docker network create --ipv6 --subnet fd00:50::/64 dual
quiet docker network create plain
idle six --network dual --ip6 fd00:50::9
idle four --network plain
quiet docker network connect plain six
enter six
for name in six four; do echo "$name: $(query $name AAAA)"; done
lookup six
query -x fd00:50::9
cat 10.98.0.254.log
