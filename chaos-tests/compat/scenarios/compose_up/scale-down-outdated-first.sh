# Scaling down removes outdated containers before those that are up to date.
# Source: docker/compose, sortContainers in pkg/compose/reconcile.go.
. "$COMPAT_DIR/compose.sh"
services <<'X'
  web: {<<: *idle, environment: {V: "${V:-1}"}}
X
compose up -d
export V=2
compose up -d --no-recreate --scale web=2; new_containers
compose up -d; new_containers; states
