# `build` builds the named services, and their dependencies only on request.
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
