# A stopped project frees its ports for another project, and cannot start while they are taken.
# Source: moby, buildSandboxOptions in daemon/container_operations.go: ports are bound for each run.
. "$COMPAT_DIR/dns.sh"
up <<'YAML'
services:
  web: {<<: *httpd, hostname: "${COMPOSE_PROJECT_NAME}", ports: ["8090:80"]}
YAML
status docker compose -p other up -d
quiet docker compose stop
status docker compose -p other up -d
retry busybox wget -qO- http://127.0.0.1:8090/hostname
busybox wget -qO- http://127.0.0.1:8090/hostname
status docker compose start
