# The aliases of links and external_links resolve only in the service that declares them.
# Source: docker/compose, getLinks in pkg/compose/convergence.go.
. "$COMPAT_DIR/dns.sh"
dns_server 10.98.0.254 lan
up <<'YAML'
services:
  db: *idle
  web: {<<: *idle, links: ["db:database"], external_links: ["outside:legacy"]}
YAML
idle outside --network app_default
enter app-web-1
lookup database db db-1 legacy outside
enter app-db-1
lookup database legacy
