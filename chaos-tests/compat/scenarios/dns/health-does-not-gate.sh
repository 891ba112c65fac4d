# Under Compose, a starting or unhealthy container is reachable by name and on its published port.
# Source: moby, connectToNetwork in daemon/container_operations.go: only swarm tasks wait for their health check.
. "$COMPAT_DIR/dns.sh"
up <<'YAML'
services:
  young: {<<: *httpd, hostname: young-host, ports: ["8081:80"], healthcheck: {test: "true", interval: 1h}}
  sick: {<<: *httpd, hostname: sick-host, ports: ["8082:80"], healthcheck: {test: "false", interval: 1s, retries: 1}}
YAML
retry has_state app-sick-1 '{{.State.Health.Status}}' unhealthy
docker inspect -f '{{.State.Health.Status}}' app-young-1
for port in 8081 8082; do
  retry lan busybox wget -qO- http://10.98.0.1:$port/hostname
  lan busybox wget -qO- http://10.98.0.1:$port/hostname
done
docker compose exec sick wget -qO- http://young/hostname
docker compose exec young wget -qO- http://sick/hostname
