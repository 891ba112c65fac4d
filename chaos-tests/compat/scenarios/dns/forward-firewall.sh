# A container's own firewall applies to the queries that are forwarded for it.
# Source: moby, dialExtDNS in libnetwork/resolver.go.
. "$COMPAT_DIR/dns.sh"
dns_server 10.98.0.254 lan
quiet docker network create net
idle vpn --network net
enter vpn
lookup before.example
inside nft 'table inet vpn { chain out { type filter hook output priority 0; oifname "eth0" drop; }; }'
lookup blocked.example vpn
inside nft delete table inet vpn
lookup after.example
cat 10.98.0.254.log
