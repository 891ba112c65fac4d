# With an explicit ndots option, an unknown name without a dot is not forwarded, so that the client tries its search domains.
# Source: moby, serveDNS in libnetwork/resolver.go.
. "$COMPAT_DIR/dns.sh"
dns_server 10.98.0.254 lan
quiet docker network create net
idle default --network net
idle explicit --network net --dns-option ndots:2
enter default
lookup first
enter explicit
lookup second third.test default
cat 10.98.0.254.log
