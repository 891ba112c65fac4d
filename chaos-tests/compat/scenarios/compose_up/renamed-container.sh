# A renamed container still belongs to its service.
# Source: docker/compose#4789.
. "$COMPAT_DIR/compose.sh"
services <<<'  db: {<<: *idle, container_name: mydb, environment: {V: "${V:-1}"}}'
compose up -d
status docker rename mydb old; states
retry docker exec old pidof sleep
docker exec old killall sleep; quiet docker wait old
compose up -d; states
docker compose ps --format '{{.Service}} {{.Name}}'
V=2 compose up -d; states
compose down; states
