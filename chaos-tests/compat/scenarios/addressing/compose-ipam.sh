# A project's network has the subnet, gateway, range and auxiliary addresses of its `ipam` section.
# Source: https://docs.docker.com/reference/compose-file/networks/#ipam
cat >compose.yaml <<'EOF'
services:
  fixed: { image: busybox, command: sleep 300, init: true, networks: { net: { ipv4_address: 172.30.0.2 } } }
  free: { image: busybox, command: sleep 300, init: true, networks: [net] }
networks:
  net:
    ipam:
      config:
        - { subnet: 172.30.0.0/24, ip_range: 172.30.0.64/26, gateway: 172.30.0.254, aux_addresses: { nas: 172.30.0.64 } }
EOF
quiet docker compose up -d
addresses app-fixed-1 app-free-1
docker network inspect -f '{{json .IPAM.Config}}' app_net
fails_with 'Pool overlaps with other one on this address space' docker compose -p other up -d
docker ps -a --format '{{.Names}}' | sort
