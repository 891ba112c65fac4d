# The replicas of a service share its hostname, and container_name is a DNS name too.
# Source: moby, buildEndpointDNSNames in daemon/container_operations.go.
. "$COMPAT_DIR/dns.sh"
dns_server 10.98.0.254 lan
up <<'YAML'
services:
  database: {<<: *idle, hostname: pg, scale: 2}
  client: {<<: *idle, container_name: Custom_Name}
YAML
enter Custom_Name
lookup pg database custom_name client app-client-1
