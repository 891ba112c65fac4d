# `--no-deps` starts no dependency, and neither it nor a changed `depends_on` recreates a container.
# Source: docker/compose, TestRecreateWithNoDeps and TestStartStopWithDependencies in pkg/e2e.
. "$COMPAT_DIR/compose.sh"
services <<'X'
  db: *idle
  web: {<<: *idle, depends_on: [db]}
X
steps up -d --no-deps web; new_containers
steps up -d; new_containers
steps up -d --no-deps web; new_containers
compose stop db
steps up -d --no-deps --force-recreate web; new_containers; states
