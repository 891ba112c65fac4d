# A server can listen on the address of its service name as soon as its process starts.
# Source: moby, connectToNetwork in daemon/container_operations.go, which registers the names before the start.
. "$COMPAT_DIR/dns.sh"
up <<'YAML'
services:
  broker:
    <<: *idle
    hostname: node1
    command: [sh, -c, "exec httpd -f -h /etc -p $$(nslookup -type=a broker | awk '/^Address: / { print $$2 }'):80"]
YAML
show() {
  retry docker compose exec broker wget -qO- http://broker/hostname
  docker compose exec broker wget -qO- http://node1/hostname
  status docker compose exec broker wget -qO- http://127.0.0.1/hostname
}
show
quiet docker compose restart -t 0
show
