# A project uses an existing network with the name that it declares. `down` removes only the project's own networks,
# and keeps those that are in use.
# Source: docker/compose, TestReconcileNetworks_UnmanagedMatchReused, and removeNetwork in pkg/compose/down.go.
cat >compose.yaml <<'EOF'
services:
  web: { image: busybox, command: sleep 300, init: true, networks: [shared, manual] }
networks:
  shared: { name: shared, ipam: { config: [{ subnet: 10.8.0.0/24 }] } }
  manual: { name: manual }
EOF
networks() { echo networks: $(docker network ls --filter type=custom --format '{{.Name}}'); }
quiet docker network create --subnet 10.7.0.0/24 --gateway 10.7.0.1 manual
quiet docker compose -p one up -d
fails_with 'exists but was not created' docker compose -p two up -d
addresses one-web-1 two-web-1
fails_with 'still in use' docker compose -p one down -t 0
quiet docker compose -p two down -t 0
networks
quiet docker compose -p one down
networks
