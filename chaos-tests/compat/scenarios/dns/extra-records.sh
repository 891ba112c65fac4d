# Records have a TTL, and a Compose service has no names beyond those of its containers.
# Source: moby, respTTL and handleSRVQuery in libnetwork/resolver.go.
. "$COMPAT_DIR/dns.sh"
dns_server 10.98.0.254 lan
up <<'YAML'
services:
  web: *idle
YAML
enter app-web-1
echo "TTL: $(inside dig @127.0.0.11 +noall +answer web | awk '{ print $2 }')"
lookup tasks.web
echo "SRV: $(query _80._tcp.web SRV)"
