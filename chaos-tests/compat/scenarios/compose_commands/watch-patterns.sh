# `watch` applies `ignore`, `include` and `.dockerignore`, and skips the files of editors. A `*` line turns the ignore file off.
# The initial sync leaves bind mounts alone. In a container without a user, files keep their owners.
# Source: docker/compose, TestWatchIncludes, TestEphemeralPathMatcher, TestNewDockerPatternMatcher and TestInitialSyncFilesDirectory.
. "$COMPAT_DIR/compose.sh"
mkdir -p web/src/{modules,generated,mounted} pages/sub star/src
echo 'FROM busybox' | tee web/Dockerfile >star/Dockerfile
printf 'src/generated\n**/*.log\n!src/kept.log\n' >web/.dockerignore
printf '*\n!Dockerfile\n' >star/.dockerignore
touch web/src/{first,mounted/file}
services <<'X'
  web:
    build: web
    command: sleep 600
    network_mode: none
    volumes: ["./web/src/mounted:/app/mounted:ro"]
    develop:
      watch:
        - {action: sync, path: web/src, target: /app, ignore: [modules/, "*.tmp"], initial_sync: true}
        - {action: sync, path: pages, target: /pages, include: ["*.html"]}
  star:
    build: star
    command: sleep 600
    network_mode: none
    develop: {watch: [{action: sync, path: star/src, target: /app}]}
X
start_watch
eventually app-web-1 'ls /app/first'
touch web/src/{modules/a,generated/a,a.tmp,a.log,kept.log,a~,.a.swp,4913,.#a,a___jb_tmp___,a.swf} pages/{a.css,sub/b.html,a.html}
touch file web/src/last
chown 12:34 file
mv file star/src/
eventually app-web-1 'ls /app/last /app/kept.log /app/a.swf /pages/a.html'
docker exec app-web-1 find /app /pages -type f | sort
eventually app-star-1 'stat -c %u:%g /app/file | grep 12:34'
