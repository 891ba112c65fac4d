# `scale` adds and removes the highest numbers, and resets the scale of dependencies unless --no-deps is given.
# Source: docker/compose, TestScaleBasicCases and TestScaleWithDepsCases in pkg/e2e.
. "$COMPAT_DIR/compose.sh"
services <<'X'
  db: *idle
  web: {<<: *idle, depends_on: [db]}
X
compose up -d --scale db=2
steps scale --no-deps web=2; states
steps scale web=1; states
steps scale web=0; states
