# `--force-recreate` applies to the named services, and `--always-recreate-deps` to their dependencies.
# Source: docker/compose, recreateStrategy in cmd/compose/create.go.
. "$COMPAT_DIR/compose.sh"
services <<'X'
  db: *idle
  web: {<<: *idle, depends_on: [db]}
X
compose up -d; new_containers
compose up -d --force-recreate web; new_containers
compose up -d --always-recreate-deps web; new_containers
status docker compose up -d --force-recreate --no-recreate
