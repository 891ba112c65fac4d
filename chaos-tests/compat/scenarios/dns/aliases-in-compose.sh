# Services resolve each other and their aliases only on the networks that they share.
# Source: docker/compose, TestNetworkAliases in pkg/e2e/networks_test.go.
. "$COMPAT_DIR/dns.sh"
dns_server 10.98.0.254 lan
up <<'YAML'
services:
  api: {<<: *idle, networks: {front: {aliases: [www, api.corp.test]}, back: {aliases: [private]}}}
  db: {<<: *idle, networks: [back]}
  client: {<<: *idle, networks: [front]}
networks: {front: {}, back: {}}
YAML
enter app-client-1
lookup api www api.corp.test private db
enter app-db-1
lookup api private www
