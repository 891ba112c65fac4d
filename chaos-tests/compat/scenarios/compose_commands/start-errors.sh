# `start` fails for an unknown service and for a project without containers.
# Source: docker/compose, startService in pkg/compose/convergence.go.
. "$COMPAT_DIR/compose.sh"
services <<'X'
  db: {<<: *idle, healthcheck: {test: "true"}}
  web: {<<: *idle, depends_on: {db: {condition: service_healthy}}}
X
says 'service "db" has no container to start' start
says 'no container found for project "app"' -p app start
compose up --no-start --no-deps web
says 'no such service: nobody' start nobody
says 'web is missing dependency db' start web
steps start db
