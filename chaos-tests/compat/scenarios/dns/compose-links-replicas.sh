# Replica N knows a linked service as SERVICE-N. A one-off container has no such alias.
# Source: docker/compose, getLinks in pkg/compose/convergence.go.
. "$COMPAT_DIR/dns.sh"
dns_server 10.98.0.254 lan
up <<'YAML'
services:
  db: *idle
  web: {<<: *idle, links: [db], scale: 2}
YAML
quiet docker compose run -d --name once web
for container in app-web-1 app-web-2 once; do
  enter $container
  lookup db-1 db-2
done
