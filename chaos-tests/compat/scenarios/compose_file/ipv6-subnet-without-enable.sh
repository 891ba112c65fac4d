# An IPv6 subnet is unused unless the network enables IPv6.
# Source: docker-compose.yml of mailcow/mailcow-dockerized.
. "$COMPAT_DIR/scenarios/compose_file/functions.bash"
service 'networks: {default: {ipv4_address: 10.77.1.9, ipv6_address: "fd4d:6169::9"}}' \
  'networks: {default: {enable_ipv6: false, ipam: {config: [{subnet: 10.77.1.0/24}, {subnet: "fd4d:6169::/64"}]}}}'
up
inside 'ip -o address show dev eth0 scope global' | awk '{print $3, $4}'
