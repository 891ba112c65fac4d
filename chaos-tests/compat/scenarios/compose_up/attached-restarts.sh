# Attached `up` shows the output and the exit of every run of a restarting container.
# Source: docker/compose, TestAttachRestart in pkg/e2e.
. "$COMPAT_DIR/compose.sh"
services <<'X'
  failing: {image: busybox, command: sh -c 'sleep 0.3; echo world; exit 1', restart: "on-failure:2"}
X
docker compose up >out; echo "exit $?"
plain_log out | sort | uniq -c
