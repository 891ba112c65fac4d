# `up` attaches to the named services, and ends when they have exited.
# Source: docker/compose, TestStopWithDependenciesAttached in pkg/e2e.
. "$COMPAT_DIR/compose.sh"
services <<X
  db: {<<: *idle, command: sh -c 'echo db; exec sleep 600'}
  job:
    image: busybox
    command: sh -c 'echo job; $(until_shown '| job' /app/out)'
    volumes: [".:/app"]
    depends_on: [db]
  hidden: {image: busybox, command: echo hidden, attach: false}
X
docker compose up job >out; plain_log out; states
docker compose up job hidden >out; plain_log out | sort
status docker compose up --attach hidden job
