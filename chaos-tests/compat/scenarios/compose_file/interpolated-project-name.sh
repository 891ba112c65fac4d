# The top-level `name` is interpolated, and the result is available as COMPOSE_PROJECT_NAME.
# Source: containers/podman-compose#1319.
. "$COMPAT_DIR/compose.sh"
echo INSTANCE=blue >.env
services <<'X'
  web: {<<: *idle, environment: {PROJECT: $COMPOSE_PROJECT_NAME}}
name: shop-${INSTANCE}
X
compose up -d; states
docker compose exec web sh -c 'echo $PROJECT'
compose down; states
