# Only one replica can bind a fixed host port.
# Source: docker/compose creates each replica as a container; moby, buildSandboxOptions in daemon/container_operations.go.
. "$COMPAT_DIR/dns.sh"
up <<'YAML'
services:
  web: {<<: *httpd, ports: ["8090:80"]}
YAML
status docker compose up -d --scale web=2
docker ps -q | wc -l
