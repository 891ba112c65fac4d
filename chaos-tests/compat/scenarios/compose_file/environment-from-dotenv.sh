# A variable without a value takes it from the shell, then from `.env`, and otherwise stays unset.
# Source: containers/podman-compose#1287.
. "$COMPAT_DIR/compose.sh"
printf 'FOO=file\nBAR=file\n' >.env
services <<'X'
  job: {image: busybox, command: env, environment: [FOO, BAR, BAZ], network_mode: none}
X
BAR=shell docker compose run --rm job | grep -E '^(FOO|BAR|BAZ)' | sort
