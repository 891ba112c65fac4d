# `create` starts nothing, and `docker start` starts one container without its dependencies.
# Source: docker/compose, TestStartSingleServiceAndDependency in pkg/e2e.
. "$COMPAT_DIR/compose.sh"
services <<'X'
  db: *idle
  web: {<<: *idle, depends_on: [db]}
  other: *idle
X
steps create; states
docker start app-web-1; states
steps start web; states
