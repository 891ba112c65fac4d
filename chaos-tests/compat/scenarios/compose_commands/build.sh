# `build` builds the named services, and their dependencies only on request. Its log goes to standard output.
# Source: docker/compose, TestBuildSubset and TestBuildDependsOn in pkg/e2e.
. "$COMPAT_DIR/compose.sh"
echo 'FROM busybox' >Dockerfile
services <<'X'
  db: {build: .}
  web: {build: ., depends_on: [db]}
  plain: *idle
X
says 'Image [^ ]+ Built' build web
says 'Image [^ ]+ Built' build --with-dependencies web
says 'No services to build' build plain
services <<'X'
  web: {build: {dockerfile_inline: "FROM busybox\nRUN expr 4000 + 321", platforms: [linux/amd64]}}
X
docker compose build --no-cache | grep -o ' 4321$'
DOCKER_DEFAULT_PLATFORM=linux/arm64 says DOCKER_DEFAULT_PLATFORM build
