# An anonymous volume does not make `up` recreate an unchanged container.
# Source: docker/compose#12404.
. "$COMPAT_DIR/compose.sh"
services <<'X'
  db: {<<: *idle, volumes: [/data, {type: volume, target: /more}]}
X
compose up -d; new_containers
compose up -d; new_containers
docker volume ls -q | wc -l
