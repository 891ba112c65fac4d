# `up` builds only a missing image, and recreates a container whose image was rebuilt.
# Source: docker/compose, TestLocalComposeBuild in pkg/e2e.
. "$COMPAT_DIR/compose.sh"
printf 'FROM busybox\nENV V=1\n' >Dockerfile
services <<'X'
  web: {build: ., command: sleep 600, init: true}
X
says 'Image app-web Built' up -d; new_containers
printf 'FROM busybox\nENV V=2\n' >Dockerfile
says 'Image app-web Built' up -d; new_containers
says 'Image app-web Built' up -d --build; new_containers
docker exec app-web-1 sh -c 'echo $V'
