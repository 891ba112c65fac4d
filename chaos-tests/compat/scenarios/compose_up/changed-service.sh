# `up` recreates only the service whose definition has changed, unless --no-recreate is given.
# Source: docker/compose, mustRecreate in pkg/compose/reconcile.go.
. "$COMPAT_DIR/compose.sh"
services <<'X'
  db: {<<: *idle, environment: {V: "${V:-1}"}}
  web: {<<: *idle, depends_on: [db]}
X
compose up -d; new_containers
export V=2
steps up -d --no-recreate; new_containers
steps up -d; new_containers
docker compose exec db sh -c 'echo $V'
