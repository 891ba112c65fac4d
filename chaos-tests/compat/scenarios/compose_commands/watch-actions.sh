# `watch` first rebuilds an outdated image. It then restarts, runs commands and rebuilds only the service of the rule,
# and survives a failed build. The project's directory is a symlink.
# Source: docker/compose, TestWatchExec, TestWatchMultiServices, TestWatchRebuildIgnoresDependencies and cmd/compose/watch.go.
. "$COMPAT_DIR/compose.sh"
mkdir -p release/pages
ln -s release current
cd current
echo 1 | tee version >web.conf
printf 'FROM busybox\nCOPY version /\n' >Dockerfile
services <<'X'
  web:
    build: .
    command: sh -c 'cat /web.conf >>/starts; exec sleep 600'
    init: true
    network_mode: none
    depends_on: [db]
    develop:
      watch:
        - {action: sync+restart, path: web.conf, target: /web.conf}
        - {action: rebuild, path: version}
        - action: sync+exec
          path: pages
          target: /pages
          exec: {command: "sh -c 'echo $$WORD * >/rendered'", working_dir: /pages, environment: {WORD: rendered}}
  db: {build: ., command: sleep 600, network_mode: none}
X
compose build
echo 2 >version
start_watch
docker exec current-web-1 cat /version
docker exec current-db-1 cat /version
new_containers

echo restarted >web.conf
eventually current-web-1 'grep restarted /starts'
touch pages/index
eventually current-web-1 'grep "rendered index" /rendered'
new_containers

rm version
retry grep 'Build failed' ../watch.log
touch pages/second
eventually current-web-1 'grep second /rendered'
echo 3 >version
eventually current-web-1 'grep 3 /version'
docker exec current-db-1 cat /version
