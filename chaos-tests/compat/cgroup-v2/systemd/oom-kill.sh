# systemd leaves a container running after an OOM kill in it. An OOM kill is reported, and `restart` works.
. "$COMPAT_DIR/scenarios/systemd/functions.bash"
quiet docker run -d --name box --network none -m 16m --memory-swap 16m busybox \
  sh -c "until rm /go 2>/dev/null; do sleep 1; done; exec $allocate"
status docker exec box $allocate
systemctl is-active "$(scope_of box)"

quiet docker restart -t 0 box
touch go
quiet docker cp go box:/
docker wait box
retry has_state box '{{.State.OOMKilled}}' true

quiet docker restart box
docker inspect -f '{{.State.Status}} {{.State.OOMKilled}}' box
systemctl is-active "$(scope_of box)"
