# A tmpfs on a VOLUME of the image is still a tmpfs after the container is recreated.
# Source: docker/compose#4162.
. "$COMPAT_DIR/compose.sh"
edit_image store 'mkdir data' -c 'VOLUME /data'
services <<'X'
  db: {<<: *idle, image: store, tmpfs: /data}
X
for flag in --no-recreate --force-recreate; do
  compose up -d $flag
  docker exec app-db-1 stat -f -c %T /data
done
