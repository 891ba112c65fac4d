# Recreating a container also recreates the containers that share its namespaces.
# Source: docker/compose, parentNamespaceRecreated in pkg/compose/reconcile.go.
. "$COMPAT_DIR/compose.sh"
services <<'X'
  db: {<<: *idle, environment: {V: "${V:-1}"}}
  net: {<<: *idle, network_mode: "service:db"}
  pid: {<<: *idle, pid: "service:db"}
X
compose up -d; new_containers
V=2 compose up -d; new_containers; states
