# `up` works after an external network was removed and created again.
# Source: docker/compose#8539.
. "$COMPAT_DIR/compose.sh"
services <<'X'
  a: {<<: *idle, networks: [outer]}
networks: {outer: {external: true}}
X
quiet docker network create --subnet 10.71.0.0/24 outer
compose up -d; compose stop
status docker network rm outer
quiet docker network create --subnet 10.72.0.0/24 outer
status docker compose up -d; states; addresses app-a-1
