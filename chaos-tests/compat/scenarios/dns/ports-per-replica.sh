# Each replica gets its own host port from a range, and its own ephemeral port.
# Source: docker/compose creates each replica as a container; moby, buildSandboxOptions in daemon/container_operations.go.
. "$COMPAT_DIR/dns.sh"
up <<'YAML'
services:
  web: {<<: *httpd, scale: 2, ports: ["8090-8091:80", "127.0.0.1::80"]}
YAML
for replica in app-web-1 app-web-2; do
  for port in $(docker port $replica 80 | sed 's/.*://' | sort -un); do
    retry busybox wget -qO- http://127.0.0.1:$port/hostname
    [ "$(busybox wget -qO- http://127.0.0.1:$port/hostname)" = "$(docker exec $replica hostname)" ] && echo "$port" >>ports
  done
done
sort -un ports | awk '{ print ($1 < 32768 ? $1 : "ephemeral") }'
