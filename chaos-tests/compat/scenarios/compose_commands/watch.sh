# `watch` honours `x-initialSync`, syncs through a symlink to a directory, and recreates a container after every rebuild.
# Source: docker/compose, pkg/compose/watch.go and internal/sync/tar.go.
. "$COMPAT_DIR/compose.sh"
mkdir image src uploads
printf 'FROM busybox\nRUN mkdir /app /store && ln -s /store /app/uploads\n' >image/Dockerfile
services <<'X'
  web:
    build: image
    command: sleep 600
    init: true
    develop:
      watch:
        - {action: sync, path: src, target: /app, x-initialSync: true}
        - {action: rebuild, path: trigger}
X
compose up -d
touch trigger src/first uploads/second
docker compose watch --no-up >watch.log 2>&1 &
retry grep 'Watch enabled' watch.log
retry docker exec app-web-1 test -e /app/first && echo "synced initially"
mv uploads src/
retry docker exec app-web-1 test -e /store/second && docker exec app-web-1 readlink /app/uploads
echo changed >trigger
retry docker exec app-web-1 test ! -e /store/second && echo recreated
