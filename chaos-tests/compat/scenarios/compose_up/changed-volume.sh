# A volume whose definition has changed is recreated only with confirmation.
# Source: docker/compose, TestUpRecreateVolumes in pkg/e2e.
. "$COMPAT_DIR/compose.sh"
services <<'X'
  db: {<<: *idle, volumes: ["data:/data"]}
volumes: {data: {labels: {v: "${V:-1}"}}}
X
show() { docker volume inspect -f '{{.Labels.v}}' app_data; docker exec app-db-1 ls /data; }
says 'Volume app_data Created' up -d; docker exec app-db-1 touch /data/old
V=2 compose up -d; show
V=2 compose up -d -y; show
