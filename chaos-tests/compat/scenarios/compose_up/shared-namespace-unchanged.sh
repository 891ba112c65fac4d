# A second `up` keeps a container that shares a network namespace.
# Source: docker/compose#13878.
. "$COMPAT_DIR/compose.sh"
services <<'X'
  parent: {<<: *idle, container_name: parent}
  child: {extends: {service: parent}, container_name: child, network_mode: "service:parent"}
X
compose up -d; new_containers
steps up -d --dry-run
compose up -d; new_containers
