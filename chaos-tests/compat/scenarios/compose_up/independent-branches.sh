# A slow dependency delays only the services that depend on it.
# Source: docker/compose, InDependencyOrder in pkg/compose/dependencies.go.
. "$COMPAT_DIR/compose.sh"
services <<'X'
  a: {<<: *idle, volumes: [./d:/d], healthcheck: {test: test -e /d/c, interval: 200ms, retries: 150}}
  b: {<<: *idle, depends_on: {a: {condition: service_healthy}}}
  first: *idle
  c: {<<: *idle, command: sh -c 'touch /d/c; exec sleep 600', volumes: [./d:/d], depends_on: [first]}
X
compose create
compose start; states
