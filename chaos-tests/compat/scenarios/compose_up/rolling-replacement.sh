# A replica added with --no-recreate gets the new definition, and survives the removal of the old one.
# Source: docker/compose, TestScaleDownNoRecreate in pkg/e2e.
. "$COMPAT_DIR/compose.sh"
services <<'X'
  web: {<<: *idle, environment: {V: "${V:-1}"}}
X
compose up -d; new_containers
export V=2
compose up -d --no-recreate --scale web=2; new_containers
for n in 1 2; do docker exec app-web-$n sh -c 'echo $V'; done
docker stop app-web-1; docker rm app-web-1
steps up -d; new_containers; states
