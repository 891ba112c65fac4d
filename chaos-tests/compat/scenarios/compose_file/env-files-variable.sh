# COMPOSE_ENV_FILES lists files that replace `.env`. The last one wins.
# Source: containers/podman-compose#1501.
. "$COMPAT_DIR/compose.sh"
printf 'SUBJECT=World\nGREETING=Hello\n' >.env.default
echo SUBJECT=Override >.env.override
echo EXTRA=dotenv >.env
services <<'X'
  job: {image: busybox, command: 'echo $GREETING $SUBJECT ${EXTRA:-unset}', network_mode: none}
X
COMPOSE_ENV_FILES=.env.default,.env.override docker compose run --rm job
