# Changing a port recreates the container, and two services can swap their ports in one step.
# Source: docker/compose, pkg/compose/convergence.go: containers are recreated before any is started.
. "$COMPAT_DIR/dns.sh"
export A=8091 B=8092
up <<'YAML'
services:
  a: {<<: *httpd, hostname: a, ports: ["$A:80"]}
  b: {<<: *httpd, hostname: b, ports: ["$B:80"]}
YAML
before=$(docker compose ps -q a)
A=8092 B=8091 quiet docker compose up -d --no-recreate
docker compose port a 80
A=8092 B=8091 quiet docker compose up -d
[ "$(docker compose ps -q a)" = "$before" ] || echo recreated
for port in 8091 8092; do
  retry busybox wget -qO- http://127.0.0.1:$port/hostname
  busybox wget -qO- http://127.0.0.1:$port/hostname
done
