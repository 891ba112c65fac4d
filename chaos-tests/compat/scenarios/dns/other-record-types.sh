# For a container's name, an MX query gets an empty response, and TXT and SRV queries are forwarded.
# Source: moby, serveDNS in libnetwork/resolver.go.
. "$COMPAT_DIR/dns.sh"
dns_server 10.98.0.254 lan
quiet docker network create net
idle proxy --network net --network-alias shop.example
enter proxy
lookup shop.example www.shop.example
echo "MX: $(query shop.example MX)"
echo "TXT: $(query shop.example TXT)"
echo "SRV: $(query _ldap._tcp.shop.example SRV)"
echo "TLSA: $(query _443._tcp.shop.example TLSA)"
cat 10.98.0.254.log
