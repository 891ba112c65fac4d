# Services can share a `container_name` unless a command selects both.
# Source: docker/compose, the callers of CheckContainerNameUnicity.
. "$COMPAT_DIR/compose.sh"
services <<'X'
  dev: {<<: *idle, container_name: web}
  prod: {<<: *idle, container_name: web}
X
for command in 'config -q' 'config --services' 'config dev' build 'up -d' 'up -d prod'; do
  says 'already in use' $command
done
states
