# A service that joins another service's network namespace resolves names, but has no DNS name.
# Source: docker/compose, TestNetworkModes in pkg/e2e/networks_test.go.
. "$COMPAT_DIR/dns.sh"
dns_server 10.98.0.254 lan
up <<'YAML'
services:
  vpn: {<<: *idle, hostname: gateway}
  client: {<<: *idle, network_mode: "service:vpn"}
YAML
enter app-client-1
lookup vpn gateway client app-client-1
docker compose exec client hostname
