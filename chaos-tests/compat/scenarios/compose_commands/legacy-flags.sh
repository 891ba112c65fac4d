# The flags `--no-ansi` and `--verbose` of Compose V1 are still accepted.
# Source: docker/compose, RootCommand in cmd/compose/compose.go.
. "$COMPAT_DIR/compose.sh"
services <<'X'
  web: *idle
X
steps --no-ansi up -d
steps --verbose stop
