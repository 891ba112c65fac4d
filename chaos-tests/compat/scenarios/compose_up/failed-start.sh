# If a container cannot start, `up` fails, and leaves it and its dependents created.
# Source: docker/compose, startService in pkg/compose/convergence.go.
. "$COMPAT_DIR/compose.sh"
services <<'X'
  db: {image: busybox, command: /missing}
  web: {<<: *idle, depends_on: [db]}
X
says /missing up -d; states
sed -i 's|{image: busybox, command: /missing}|*idle|' compose.yaml
compose up -d; states
