# A one-off container has the names of its service only with --use-aliases.
# Source: docker/compose, getAliases in pkg/compose/create.go.
. "$COMPAT_DIR/dns.sh"
dns_server 10.98.0.254 lan
up <<'YAML'
services:
  web: {<<: *idle, networks: {default: {aliases: [www]}}}
YAML
quiet docker compose run -d --name plain web
enter plain
lookup web www plain
quiet docker compose run -d --name aliased --use-aliases web
enter plain
lookup web www aliased
