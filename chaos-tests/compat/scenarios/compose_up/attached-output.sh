# Attached `up` announces the containers, keeps their streams apart and reports each exit.
# Source: docker/compose, TestStdoutStderr in pkg/e2e.
. "$COMPAT_DIR/compose.sh"
services <<X
  one:
    image: busybox
    command: sh -c 'echo out; echo err >&2; $(until_shown out /app/out); $(until_shown err /app/err); exit 3'
    volumes: [".:/app"]
X
docker compose up >out 2>err; echo "exit $?"
plain_log out; plain_log err | grep '|'
docker compose up --no-log-prefix >out 2>err; plain_log out
