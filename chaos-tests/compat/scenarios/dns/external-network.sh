# Services of different projects find each other on an external network.
# Source: docker/compose, getAliases in pkg/compose/create.go.
. "$COMPAT_DIR/dns.sh"
quiet docker network create shared
up <<'YAML'
services:
  web: {<<: *idle, networks: {shared: {aliases: [www]}}}
networks: {shared: {external: true}}
YAML
quiet docker compose -p other up -d
enter app-web-1
lookup web www other-web-1
