# `volumes_from` follows the volumes of a recreated service.
# Source: docker/compose#11953.
. "$COMPAT_DIR/compose.sh"
for v in 1 2; do edit_image data:$v "mkdir data; echo $v >data/file" -c 'VOLUME /data'; done
services <<'X'
  data: {image: "data:$V", command: "true"}
  work: {<<: *idle, volumes_from: [data], depends_on: [data]}
X
V=1 compose up -d; new_containers; docker exec app-work-1 cat /data/file
V=2 compose up -d; new_containers; docker exec app-work-1 cat /data/file
V=2 compose up -d -V; new_containers; docker exec app-work-1 cat /data/file
