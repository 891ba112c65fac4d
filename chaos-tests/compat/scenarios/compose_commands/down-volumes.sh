# `down -v` removes the file's volumes, but keeps a volume that is in use or belongs to another file.
# Source: docker/compose, ensureVolumesDown in pkg/compose/down.go.
. "$COMPAT_DIR/compose.sh"
services <<'X'
  db: {<<: *idle, volumes: ["data:/data", "busy:/busy", /anonymous]}
volumes: {data: {}, busy: {}}
X
compose up -d
quiet docker volume create --label com.docker.compose.project=app --label com.docker.compose.volume=other app_other
quiet docker create -v app_busy:/busy busybox
says 'Volume [a-z_]+ (Removed|Resource is still in use)' down -v
docker volume ls -q | sort
