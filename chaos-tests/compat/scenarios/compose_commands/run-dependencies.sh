# `run` recreates changed dependencies and starts stopped ones, but leaves its own service alone.
# Source: docker/compose, startDependencies in pkg/compose/run.go.
. "$COMPAT_DIR/compose.sh"
services <<'X'
  db: {<<: *idle, labels: {v: "${V:-1}"}}
  web: {<<: *idle, labels: {v: "${V:-1}"}, depends_on: [db], ports: ["8080:80"]}
X
compose up -d; new_containers
export V=2
compose run --rm web true; new_containers
compose stop
compose run --rm --no-deps web true; states
compose run --rm web true; states
