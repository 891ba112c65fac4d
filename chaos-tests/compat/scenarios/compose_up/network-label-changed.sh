# `up` replaces a network whose labels changed, and its containers keep their names on it.
# Source: docker/compose#12897.
. "$COMPAT_DIR/compose.sh"
. "$COMPAT_DIR/dns.sh"
services <<'X'
  a: *idle
  b: *idle
networks: {default: {labels: {v: "${V:-1}"}}}
X
compose up -d
V=2 compose up -d; states
docker network inspect -f '{{.Labels.v}} {{len .Containers}}' app_default
enter app-a-1; lookup b
compose stop; V=3 compose up -d; states
docker network inspect -f '{{.Labels.v}} {{len .Containers}}' app_default
