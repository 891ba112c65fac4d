# With network_mode: bridge, links give a service hosts entries and variables for other services.
# Source: docker/compose, TestNetworkLinks in pkg/e2e/networks_test.go and getLinks in pkg/compose/convergence.go.
. "$COMPAT_DIR/dns.sh"
up <<'YAML'
services:
  db: {<<: *idle, network_mode: bridge, hostname: pg, expose: [5432]}
  web: {<<: *idle, network_mode: bridge, links: [db, "db:database"]}
YAML
enter app-web-1
docker compose exec web grep pg /etc/hosts | label | sort
docker compose exec web env | grep -E '_(NAME|PORT)=' | label | sort
