# `watch` syncs changes, deletions, renames, directories, modes and symlinks to each replica, as the container's user.
# Source: docker/compose, TestWatch in pkg/e2e and pkg/watch/notify_test.go; compose#10862.
. "$COMPAT_DIR/compose.sh"
mkdir -p src/old/deep src/moved
touch src/{page,gone,before,script,old/deep/file,moved/file} single sibling
printf 'FROM busybox\nCOPY --chown=www-data src /app\nUSER www-data\n' >Dockerfile
services <<'X'
  web:
    build: .
    command: sleep 600
    network_mode: none
    scale: 2
    develop:
      watch:
        - {action: sync, path: src, target: /app}
        - {action: sync, path: single, target: /app/app.conf}
        - {action: sync, path: created, target: /app/created}
        - {action: sync, path: later/dir, target: /app/later}
X
start_watch
echo two >src/page
rm -r src/gone src/old
mv src/before src/after
mv src/moved src/renamed
mkdir -p src/new/deep src/empty later/dir
echo new | tee 'src/new/deep/a b' src/new/$'caf\xe9' later/dir/file sibling saved >&2
mv saved single
chmod 750 src/script
ln -s page src/link
touch src/last
for replica in 1 2; do eventually app-web-$replica 'cd /app; ls last new/deep/a\ b renamed/file later/file app.conf'; done
docker exec -w /app app-web-2 sh -c 'find * ! -path later -exec stat -c "%n %A %U" {} + | sort; cat page app.conf; readlink link' | cat -v

echo again | tee single >created
echo back >src/gone
echo inside >src/renamed/file
eventually app-web-1 'cd /app; grep again app.conf; grep again created; grep back gone; grep inside renamed/file'
