# A project can publish the port of a project that is only created or stopped.
# Source: docker/compose, create in pkg/compose/create.go.
. "$COMPAT_DIR/compose.sh"
services <<'X'
  web: {<<: *idle, ports: ["8080:80"]}
X
compose -p one up -d
compose -p two create
compose -p one stop
compose -p two up -d; states
