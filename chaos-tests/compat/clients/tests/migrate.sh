# `orca migrate docker` takes PostgreSQL over from a real dockerd, after a failure and an interruption, and gives it back.
OLD=$HOST_DIR/old
mkdir "$OLD"
echo '{"live-restore": true, "bip": "172.30.0.1/16", "labels": ["from=docker"],
  "default-address-pools": [{"base": "10.60.0.0/16", "size": 24}]}' >"$OLD/daemon.json"

old() { docker -H "unix://$OLD/docker.sock" "$@"; }
start_old() {
  dockerd "$@" --config-file "$OLD/daemon.json" --data-root "$OLD/data" --exec-root /run/docker --pidfile "$OLD/pid" \
    -H "unix://$OLD/docker.sock" --cgroup-parent "/${HOST_DIR##*/}" --default-ulimit nofile=1024:4096 >>"$OLD/log" 2>&1 &
  dockerd=$!
  retry old ps
}
stop_old() { kill $dockerd && wait $dockerd; }
migrate=("$ORCA" migrate docker --from "$OLD/docker.sock" --settings "$OLD/daemon.json")

# sql CLIENT STATEMENT
sql() { "$1" exec shop-db-1 psql -h 127.0.0.1 -qAtc "$2"; }
has_rows() { retry prints "$2" sql "$1" "SELECT string_agg(name, ' ') FROM orders"; }
running() { "$1" ps --format '{{.Names}}' | sort | xargs; }

start_old --ip 127.0.0.1
echo '{}' >"$HOST_DIR/orca.json"
stop_daemon
start_daemon --config-file "$HOST_DIR/orca.json"

# Restrictions that are not in Docker's file are not lost silently.
rejects '"ip": "127.0.0.1"' "${migrate[@]}" --yes --no-settings
iptables -I DOCKER-USER -s 192.0.2.1 -j DROP
rejects '192.0.2.1/32 -j DROP' "${migrate[@]}" --yes
"${migrate[@]}" --dry-run --ignore-firewall | grep 'Setting *ip *copy'
iptables -D DOCKER-USER 1
stop_old
start_old

old import "$COMPAT_CACHE/images/busybox.tar" busybox
old import -c 'ENV PATH=/usr/lib/postgresql/15/bin:/bin PGDATA=/var/lib/postgresql/data/cluster' -c 'USER postgres' \
  "$COMPAT_CACHE/images/postgres.tar" postgres:15
cat >compose.yml <<'END'
name: shop
services:
  db:
    image: postgres:15
    command: [sh, -c, "test -e $$PGDATA || initdb --no-sync; exec postgres -h '*'"]
    stop_signal: SIGINT
    restart: always
    environment: {PASSWORD: hunter2}
    healthcheck: {test: "test ! -e /var/lib/postgresql/data/hold && pg_isready -h 127.0.0.1", interval: 1s, retries: 100}
    volumes: ["db:/var/lib/postgresql/data"]
  web:
    image: busybox
    command: httpd -f -h /site
    init: true
    depends_on: {db: {condition: service_healthy}}
    ports: ["8080:80"]
    volumes: [/site]
    networks: {default: {}, fixed: {ipv4_address: 10.77.0.9}}
volumes: {db: {}}
networks: {fixed: {ipam: {config: [{subnet: 10.77.0.0/24}]}}}
END
old compose up -d --wait
sql old "CREATE TABLE orders AS SELECT 'first' AS name"
old exec shop-web-1 sh -c 'echo hello >/site/index.html; ln /site/index.html /site/link; chown 7:8 /site/link
  echo layer >/note; rm /bin/vi'

mkdir shared
old volume create -o type=none -o o=bind -o "device=$PWD/shared" shared
old run --name stopped -v shared:/shared busybox sh -c 'echo kept | tee /note >/shared/file'
old run -d --init --name paused --network "container:$(old ps -qf name=shop-web-1)" busybox sleep 9999
# With cgroup v1, a frozen process cannot be killed, and would keep the test host from ending.
trap 'old unpause paused 2>/dev/null || true' EXIT
old pause paused
old run -d --init --rm --name temporary busybox sleep 9999

is_serving() {
  has_rows "$1" "$2"
  retry prints hello lan curl -sf -m 5 10.98.0.1:8080
  retry prints hello curl -sf -m 5 10.77.0.9
}

# Docker's ports bypass the input rules, so the site would stop answering.
iptables -A INPUT -p tcp --dport 8080 -j DROP
is_serving old first
rejects '8080/tcp of shop-web-1' "${migrate[@]}" --yes
iptables -R INPUT 1 -p tcp --dport 23 -j DROP

is_in_docker() {
  is_serving old "$1"
  prints 'paused shop-db-1 shop-web-1 temporary' running old
  prints always old inspect -f '{{.HostConfig.RestartPolicy.Name}}' shop-db-1
  prints '' docker ps -aq
}
discard_copies() {
  rejects 'volume shop_db has data' "${migrate[@]}" --yes
  for volume in $(docker volume ls -q | grep -vx shared); do docker volume rm "$volume"; done
}

# Nothing changes without a confirmation, or while a name is taken.
"${migrate[@]}" --dry-run | grep 'temporary.*stays in Docker'
rejects 'add --yes' "${migrate[@]}"
docker volume create shop_db
rejects 'already has a volume shop_db' "${migrate[@]}" --yes
docker volume rm shop_db
prints '' docker images -q postgres
is_in_docker first

# Orca's daemon dies before any start, and the command switches back without it.
old run -d --name slow --stop-timeout 9999 busybox sleep 9999
"${migrate[@]}" --yes --no-settings >reverted.log 2>&1 &
migration=$!
retry grep 'slow.*Stopping' reverted.log
stop_daemon KILL
old kill slow
wait $migration && exit 1
grep 'run in Docker again' reverted.log
is_serving old first
"${migrate[@]}" --undo --yes

# A repeat removes what is left in Orca, and restarts nothing.
started=$(old inspect -f '{{.State.StartedAt}}' shop-db-1)
old rm -f slow
start_daemon --config-file "$HOST_DIR/orca.json"
retry docker ps
"${migrate[@]}" --undo --yes
prints "$started" old inspect -f '{{.State.StartedAt}}' shop-db-1
is_in_docker first

# A failed start discards nothing that the database has accepted. The runtime works only in Docker.
stop_old
jq --arg path "$(command -v runc)" '.runtimes.other.path = $path' "$OLD/daemon.json" >new.json && mv new.json "$OLD/daemon.json"
start_old
echo '{"runtimes": {"other": {"path": "/bin/false"}}}' >"$HOST_DIR/orca.json"
old run -d --init --name broken --runtime other busybox sleep 9999
rejects 'stay in Orca' "${migrate[@]}" --yes
is_serving docker first
"${migrate[@]}" --undo --yes
old rm -f broken
is_in_docker first
discard_copies

# run_until PATTERN [FLAG...]: starts the command, and returns when it has printed the pattern.
run_until() {
  : >killed.log
  "${migrate[@]}" --yes "${@:2}" >>killed.log 2>&1 &
  migration=$!
  retry grep "$1" killed.log
}
kill_command() {
  kill -KILL $migration
  wait $migration || true
}
reaches() { retry prints "$1" jq -r .phase "$HOST_DIR/data/migration.json"; }

# The command and both daemons end, as in a reboot. Orca's starts first, and brings Docker's containers back.
old run -d --name slow --stop-timeout 9999 busybox sleep 9999
run_until 'slow.*Stopping'
stop_daemon KILL
kill_command
old rm -f slow
stop_old
start_daemon --config-file "$HOST_DIR/orca.json"
retry grep 'cannot recover.*cannot talk to Docker' "$HOST_DIR/daemon.log"
start_old
reaches Copying
is_in_docker first

# The command is killed while it waits for the database in Orca, and the daemon starts the rest.
old exec shop-db-1 touch /var/lib/postgresql/data/hold
run_until 'shop-db-1.*Starting in Orca'
has_rows docker first
kill_command
has_state shop-web-1 '{{.State.Status}}' created
docker exec shop-db-1 rm /var/lib/postgresql/data/hold
reaches Done
is_serving docker first
prints temporary running old

# An undo is killed while a container that counts as moved refuses to stop in Orca, and the daemon completes it.
rm "$OLD/data/volumes/shop_db/_data/hold"
docker run -d --name slow -l orca.migrated-from=true --stop-timeout 9999 busybox sleep 9999
run_until 'slow.*Stopping in Orca' --undo
kill_command
prints temporary running old
docker kill slow
reaches Copying
is_in_docker first
discard_copies

# The command is killed while a container refuses to stop, and is repeated while the daemon recovers.
old run -d --name slow --stop-timeout 9999 busybox sleep 9999
run_until 'slow.*Stopping'
rejects 'another migration' "${migrate[@]}" --yes
sql old "INSERT INTO orders VALUES ('second')"
kill_command
retry grep 'slow.*Stopping in Docker' "$HOST_DIR/daemon.log"
run_until 'Waiting for Orca'
# The command must not make its plan while the container is being removed.
kill -STOP $migration
old rm -f slow
kill -CONT $migration
wait $migration

is_serving docker 'first second'
prints temporary running old
has_state paused '{{.State.Status}}' paused
prints '2 7:8' docker exec shop-web-1 stat -c '%h %u:%g' /site/link
prints layer docker exec shop-web-1 sh -c 'test ! -e /bin/vi && cat /note'
docker cp stopped:/note note
prints $'kept\nkept' cat note shared/file
prints '[from=docker]' docker info -f '{{.Labels}}'
rejects '' grep hunter2 "$HOST_DIR/data/migration.json"

# Neither a restart of dockerd nor another run disturbs the data.
sql docker "INSERT INTO orders VALUES ('third')"
stop_old
start_old
prints temporary running old
"${migrate[@]}" --yes

# Orca's Compose takes the project over, with its anonymous volume.
prints $'db\nweb' "$ORCA" compose ps --services
"$ORCA" compose up -d --wait
is_serving docker 'first second third'

rejects 'shop_db was written to' "${migrate[@]}" --undo
"${migrate[@]}" --undo --yes
is_in_docker 'first second'
discard_copies

# A swarm becomes stack files, while the other containers move again.
old rm -f temporary paused
old compose stop
stop_old
sed -i '/live-restore/d' "$OLD/daemon.json"
start_old
old start shop-db-1 shop-web-1
old swarm init --advertise-addr 10.98.0.1 --listen-addr 10.98.0.1:2477
echo secret | old secret create token -
echo setting | old config create site -
old service create -d --no-resolve-image --replicas 0 --name api --secret token --config site -e 'PRICE=$5' \
  --limit-memory 64m --update-delay 1500ms --mount src=cache,dst=/cache busybox sleep 9999
"${migrate[@]}" --yes | grep 'orca secret create token'
is_serving docker 'first second'
rm -r stacks
"${migrate[@]}" --yes
"$ORCA" compose down -v
prints shared docker volume ls -q

docker swarm init --advertise-addr 10.98.0.1
echo secret | docker secret create token -
"$ORCA" stack deploy -c stacks/services.yml services
"$ORCA" service scale services_api=1
prints $'secret\nsetting\n$5' docker exec "$(docker ps -qf name=services_api)" sh -c 'cat /run/secrets/token /site; echo $PRICE'
stop_old
