# `images` lists a container whose image has been removed.
# Source: docker/compose, containerImageSummary in pkg/compose/images.go.
. "$COMPAT_DIR/compose.sh"
services <<'X'
  web: {build: {dockerfile_inline: "FROM busybox\nLABEL removed=soon"}}
X
compose create
quiet docker rmi -f app-web
docker compose images | awk '{ print $1 }'
