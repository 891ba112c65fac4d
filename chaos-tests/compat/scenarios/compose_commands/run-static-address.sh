# A one-off container gets the static address of its service, if that is free.
# Source: docker/compose#3497.
. "$COMPAT_DIR/compose.sh"
services <<'X'
  a: {<<: *idle, networks: {default: {ipv4_address: 10.71.0.10}}}
networks: {default: {ipam: {config: [{subnet: 10.71.0.0/24}]}}}
X
compose up -d; status docker compose run --rm a true
compose stop; compose run -d --name one a; addresses one
