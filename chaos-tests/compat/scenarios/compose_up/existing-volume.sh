# A volume that Compose did not create is used as it is, and an external one must exist.
# Source: docker/compose, warnUnmanagedVolumes in pkg/compose/create.go.
. "$COMPAT_DIR/compose.sh"
services <<'X'
  db: {<<: *idle, volumes: ["data:/data", "outer:/outer"]}
volumes: {data: {labels: {v: "1"}}, outer: {external: true}}
X
says 'external volume "outer" not found' up -d; states
quiet docker volume create outer
quiet docker run --rm -v app_data:/data busybox touch /data/old
says 'already exists but was not created by Docker Compose' up -d -y
docker exec app-db-1 ls /data
compose down -v; docker volume ls -q
