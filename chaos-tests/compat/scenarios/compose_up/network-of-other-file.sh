# `up` does not stop the services of another file to recreate a network that both define.
# Source: docker/compose#12495.
. "$COMPAT_DIR/compose.sh"
services <<'X'
  a: *idle
networks: {default: {ipam: {config: [{subnet: 10.249.240.128/25, ip_range: 10.249.240.128/25}]}}}
X
services second.yaml <<<'  b: *idle'
compose up -d
status docker compose -f second.yaml up -d; states; subnets app_default
