# A container removed with `docker rm` stays removed, and `up` adds one with the next number.
# Source: docker/compose, nextContainerNumber in pkg/compose/convergence.go.
. "$COMPAT_DIR/compose.sh"
services <<<'  web: {<<: *idle, scale: 2, restart: always}'
compose up -d
status docker rm app-web-1
docker rm -f app-web-1; states
steps up -d; states
docker stop app-web-3; quiet docker container prune -f; states
