# The network of a Compose project is a bridge on which broadcasts reach the other services.
# Source: https://docs.docker.com/engine/network/drivers/bridge/
cat >compose.yml <<'EOF'
services:
  one: {image: busybox, command: sleep 300, init: true, networks: {default: {ipv4_address: 10.71.0.10}}}
  two: {image: busybox, command: sleep 300, init: true, networks: {default: {ipv4_address: 10.71.0.20}}}
networks:
  default: {ipam: {config: [{subnet: 10.71.0.0/24}]}}
EOF
quiet docker compose up -d
docker compose exec one ip route
serve app-two-1
ask app-one-1 10.71.0.255 80 udp
