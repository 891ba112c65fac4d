# `up` warns about the containers of removed services and exited one-off containers, or removes them.
# Source: docker/compose, TestRemoveOrphans in pkg/e2e.
. "$COMPAT_DIR/compose.sh"
services <<'X'
  old: *idle
  web: *idle
X
compose up -d
services <<'X'
  web: *idle
X
says 'Found orphan containers \([^)]*\)' up -d
COMPOSE_IGNORE_ORPHANS=true says orphan up -d
compose run --name once web true
steps up -d --remove-orphans; states
