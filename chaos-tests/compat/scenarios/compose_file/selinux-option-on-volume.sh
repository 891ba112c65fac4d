# The options z and Z are accepted on named volumes and on bind mounts.
# Source: docker-compose.yml of mailcow/mailcow-dockerized; docker/compose, pkg/compose/create.go.
. "$COMPAT_DIR/scenarios/compose_file/functions.bash"
service 'network_mode: none, volumes: ["one:/one:z", "two:/two:ro,Z", ".:/three:z,cached"]' 'volumes: {one: {}, two: {}}'
values volumes
up
inside 'for d in /one /two /three; do touch $d/f 2>/dev/null && echo "$d writable" || echo "$d read-only"; done'
