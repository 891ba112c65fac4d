# `down --rmi local` removes the images that the project has built.
# Source: docker/compose, ImagesToPrune in pkg/compose/image_pruner.go.
. "$COMPAT_DIR/compose.sh"
echo 'FROM busybox' >Dockerfile
quiet docker tag busybox other
services <<'X'
  plain: {build: .}
  named: {build: ., image: "127.0.0.1:9/named"}
  pulled: {image: other}
X
images() { echo $(docker images --format '{{.Repository}}' | grep -v none | sort); }
compose build; images
compose down --rmi local; images
compose down --rmi all; images
