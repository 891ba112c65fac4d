# `stop` and `down` leave the services of inactive profiles alone, unless only the project name is given.
# Source: docker/compose, TestNoProfileUsage and TestExplicitProfileUsage in pkg/e2e.
. "$COMPAT_DIR/compose.sh"
services <<'X'
  web: *idle
  debug: {<<: *idle, profiles: [debug]}
X
compose --profile debug up -d
steps stop
steps restart debug
compose down; states; docker compose ps --services
compose -p app down; states
