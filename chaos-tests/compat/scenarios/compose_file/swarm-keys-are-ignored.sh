# Placement, modes and CPU reservations neither delay nor change the containers of up.
# Source: docker/compose, pkg/compose/create.go (setReservations).
. "$COMPAT_DIR/scenarios/compose_file/functions.bash"
service 'network_mode: none, deploy: {
  mode: global, replicas: 2, endpoint_mode: other, labels: {tier: web}, update_config: {failure_action: other},
  placement: {constraints: [node.labels.disk == ssd, not a constraint], max_replicas_per_node: 1},
  resources: {reservations: {cpus: "4096", generic_resources: [{discrete_resource_spec: {kind: gpu, value: 2}}]}}}'
up
docker ps --format '{{.Names}} {{.State}} [{{.Label "tier"}}]' | sort
