# A paused container keeps its names. A stopped container loses them until it starts again.
# Source: moby, Network.updateSvcRecord in libnetwork/network.go.
. "$COMPAT_DIR/dns.sh"
dns_server 10.98.0.254 lan
up <<'YAML'
services:
  web: {<<: *idle, hostname: www}
  client: *idle
YAML
enter app-client-1
quiet docker compose pause web
lookup web www app-web-1
quiet docker compose unpause web
quiet docker compose stop web
retry is_gone web
lookup web www app-web-1
quiet docker compose start web
enter app-client-1
lookup web www app-web-1
