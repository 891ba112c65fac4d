# `exec` picks a replica by index, and falls back to a one-off container.
# Source: docker/compose, TestLocalComposeExec and TestLocalComposeExecOneOff in pkg/e2e.
. "$COMPAT_DIR/compose.sh"
services <<<'  web: *idle'
says 'service "web" is not running' exec web true
compose run -d -e KIND=once web
docker compose exec web sh -c 'echo $KIND'
says 'service "web" is not running container #1' exec --index 1 web true
compose up -d
FOO=bar docker compose exec -e FOO -e UNSET web sh -c 'echo "[$KIND] $FOO ${UNSET-unset}"; exit 3'; echo "exit $?"
