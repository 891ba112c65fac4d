# `up` fails and creates no container if a second file adds a tmpfs at the target of a named volume.
# Source: docker/compose#12772.
. "$COMPAT_DIR/compose.sh"
services <<'X'
  db: {<<: *idle, volumes: ['data:/data']}
volumes: {data: }
X
echo 'services: {db: {tmpfs: [/data]}}' >tmpfs.yaml
status docker compose -f compose.yaml -f tmpfs.yaml up -d
states
