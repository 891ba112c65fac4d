# Attached `up` shows the output and the exit of every run of a restarting container.
# Source: docker/compose, TestAttachRestart in pkg/e2e.
. "$COMPAT_DIR/compose.sh"
# Docker Compose opens a log stream for each later run, and cancels it unread when the last container exits. So each run
# waits until its line is shown, and another container outlasts them.
cat >run.sh <<'X'
echo >>/runs
sleep 1 # dockerd dates a run after its process has begun, and Compose skips earlier output
echo world
until [ "$(grep -c world /app/out)" -ge "$(wc -l </runs)" ]; do sleep 0.1; done
exit 1
X
services <<'X'
  failing: {image: busybox, command: sh /app/run.sh, restart: "on-failure:2", volumes: [".:/app"]}
  last:
    image: busybox
    command: sh -c 'until [ $$(grep -c exited /app/out) = 3 ]; do sleep 0.1; done; sleep 1'
    volumes: [".:/app"]
X
docker compose up >out; echo "exit $?"
plain_log out | sort | uniq -c
