# Naming a service activates its profile, and services of inactive profiles are not orphans.
# Source: docker/compose, TestActiveProfileViaTargetedService in pkg/e2e.
. "$COMPAT_DIR/compose.sh"
services <<'X'
  web: *idle
  debug: {<<: *idle, profiles: [debug]}
X
steps up -d debug
steps up -d --remove-orphans; states
