# `up` recreates only those containers of a service whose definition or image is outdated.
# Source: docker/compose, mustRecreate in pkg/compose/reconcile.go.
. "$COMPAT_DIR/compose.sh"
services <<'X'
  web: {<<: *idle, image: app, network_mode: none, volumes: [/data], environment: {V: "${V:-1}"}}
X
docker tag busybox app
compose up -d
V=2 compose up -d --no-recreate --scale web=2; new_containers
docker exec app-web-2 touch /data/kept
steps up -d --scale web=2; new_containers
docker exec app-web-2 ls /data
quiet docker commit app-web-1 app
compose up -d --no-recreate --scale web=3; new_containers
compose up -d --scale web=3; new_containers
compose up -d --scale web=3; new_containers
