# Every `up` runs a completed dependency again, and a recreated dependent waits for that run.
# Source: docker/compose, TestInitContainer in pkg/e2e.
. "$COMPAT_DIR/compose.sh"
services <<'X'
  migrate: {image: busybox, command: sh -c 'sleep 0.5; echo migrated >> /d/log', volumes: [./d:/d]}
  web:
    <<: *idle
    command: sh -c 'echo web ${V:-1} >> /d/log; exec sleep 600'
    volumes: [./d:/d]
    depends_on: {migrate: {condition: service_completed_successfully}}
X
steps up -d; retry grep 'web 1' d/log
V=2 steps up -d; retry grep 'web 2' d/log
cat d/log
