# `up` recreates a network whose definition has changed, and its containers get addresses in the new subnet.
# Source: docker/compose, TestNetworkConfigChanged.
cat >compose.yaml <<'EOF'
services:
  web: { image: busybox, command: sleep 300, init: true }
networks:
  default: { ipam: { config: [{ subnet: "${SUBNET}" }] } }
EOF
export SUBNET=10.7.0.0/24
quiet docker compose up -d
id=$(docker network inspect -f '{{.Id}}' app_default)
quiet docker compose up -d
[ "$id" = "$(docker network inspect -f '{{.Id}}' app_default)" ] && echo unchanged
SUBNET=10.7.0.0/16
quiet docker compose up -d
addresses app-web-1
