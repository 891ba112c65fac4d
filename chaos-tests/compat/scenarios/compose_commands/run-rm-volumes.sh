# `run --rm` removes only its own anonymous volumes.
# Source: containers/podman-compose#1556.
. "$COMPAT_DIR/compose.sh"
services <<<'  t: {<<: *idle, volumes: [/a, /b]}'
compose up -d; compose run --rm t true; retry sh -c '[ $(docker ps -aq | wc -l) = 1 ]'; docker volume ls -q | wc -l
compose up -d --force-recreate; compose down -v; docker volume ls -q | wc -l
