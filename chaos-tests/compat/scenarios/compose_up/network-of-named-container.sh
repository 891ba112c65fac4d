# `network_mode: container:NAME` may name a container that the same `up` creates.
# Source: containerd/nerdctl#1670.
. "$COMPAT_DIR/compose.sh"
services <<'X'
  web: {<<: *idle, container_name: front, restart: always}
  side: {<<: *idle, container_name: side, restart: always, network_mode: 'container:front', depends_on: [web]}
X
compose up -d; states; new_containers
for name in front side; do docker exec $name readlink /proc/self/ns/net; done | uniq | wc -l
compose up -d; new_containers
