# A Compose service name resolves to the addresses of all its containers, and to nothing else.
# Source: docker/compose, getAliases in pkg/compose/create.go.
. "$COMPAT_DIR/dns.sh"
dns_server 10.98.0.254 lan
up <<'YAML'
services:
  web: {<<: *idle, scale: 2}
  client: *idle
YAML
enter app-client-1
lookup web WEB web.app_default app-web-1 app-web-2.app_default client app-web
quiet docker compose up -d --scale web=1
retry is_gone app-web-2
lookup web
