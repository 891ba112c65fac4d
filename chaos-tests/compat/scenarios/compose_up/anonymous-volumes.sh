# A replacement inherits anonymous volumes unless -V is given. A replica that is added gets new ones.
# Source: docker/compose, TestLocalComposeVolume in pkg/e2e.
. "$COMPAT_DIR/compose.sh"
services <<'X'
  db: {<<: *idle, volumes: [/data]}
X
files() { echo "db-$1:" $(docker exec app-db-$1 ls /data); }
compose up -d --scale db=2
for n in 1 2; do docker exec app-db-$n touch /data/file$n; done
compose up -d --force-recreate; files 1
compose up -d --scale db=2; files 2
compose up -d -V; files 1
