# A health check that connects to the name of its own service can pass.
# Source: moby, connectToNetwork in daemon/container_operations.go: only swarm tasks wait for their health check.
. "$COMPAT_DIR/dns.sh"
up --wait <<'YAML'
services:
  self:
    <<: *httpd
    healthcheck: {test: "wget -qO- http://self/hostname", interval: 500ms, retries: 100}
YAML
docker inspect -f '{{.State.Health.Status}}' app-self-1
