# A Compose service reaches a server on the host through a host-gateway entry.
# Source: moby, buildSandboxOptions in daemon/container_operations.go.
. "$COMPAT_DIR/dns.sh"
echo hello >index.html
busybox httpd -f -p 8099 &
retry busybox wget -qO- http://127.0.0.1:8099/
up <<'YAML'
services:
  client: {<<: *idle, extra_hosts: ["host.docker.internal:host-gateway"]}
YAML
docker compose exec client wget -qO- http://host.docker.internal:8099/
