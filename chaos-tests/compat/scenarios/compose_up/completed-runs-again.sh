# A completed dependency runs again for each command.
# Source: docker/compose#10985.
. "$COMPAT_DIR/compose.sh"
services <<'X'
  init: {image: busybox, command: echo ran}
  a: {<<: *idle, depends_on: {init: {condition: service_completed_successfully}}}
X
for c in "run --rm a true" "run --rm a true" "up -d" "up -d" stop start; do compose $c; docker logs app-init-1 | wc -l; done
