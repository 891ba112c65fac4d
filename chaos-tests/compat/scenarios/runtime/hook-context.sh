# A lifecycle hook with its own user keeps the container's added groups and HOME.
# Source: the Compose file reference, "post_start"; moby TestExecWithGroupAdd.
cat >compose.yaml <<'END'
services:
  box:
    image: busybox
    command: sleep 300
    group_add: ["77"]
    environment: {HOME: /config}
    tmpfs: [/work]
    working_dir: /work/sub
    post_start:
      - {command: [sh, -c, 'echo $$(id -G) $$HOME $$A $$PWD >/tmp/hook'], user: www-data, environment: {A: "1"}}
END
quiet docker compose up -d
retry docker exec app-box-1 test -s /tmp/hook
docker exec app-box-1 cat /tmp/hook
