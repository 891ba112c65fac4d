# `run --entrypoint` drops the default command, and splits its value into words.
# Source: docker/compose#9622.
. "$COMPAT_DIR/compose.sh"
services <<'X'
  image: {image: busybox, network_mode: none}
  file: {image: busybox, command: from-file, network_mode: none}
X
for service in image file; do docker compose run --rm --entrypoint 'echo "a  b"' $service; done
