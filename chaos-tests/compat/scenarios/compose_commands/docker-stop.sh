# `docker stop`, `start` and `restart` work on a project's container, and `up` reuses it.
# Source: docker/compose, startService in pkg/compose/convergence.go.
. "$COMPAT_DIR/compose.sh"
services <<<'  web: {<<: *idle, restart: always}'
compose up -d; new_containers
docker stop -t 5 app-web-1; states
steps up -d
docker restart app-web-1; states
docker kill app-web-1; docker start app-web-1; states; new_containers
