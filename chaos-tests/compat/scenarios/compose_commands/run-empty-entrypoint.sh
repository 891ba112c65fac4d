# `run --entrypoint ""` removes the entrypoint of the service and that of the image.
# Source: containers/podman-compose#1546.
. "$COMPAT_DIR/compose.sh"
edit_image wrapped true -c 'ENTRYPOINT ["echo", "image"]'
services <<'X'
  own: {image: wrapped, entrypoint: [echo, service], network_mode: none}
  inherited: {image: wrapped, network_mode: none}
X
for service in own inherited; do docker compose run --rm --entrypoint '' $service echo cleared; done
