# `port` prints the host address of a published port.
# Source: docker/compose, TestNetworks in pkg/e2e.
. "$COMPAT_DIR/compose.sh"
services <<<'  web: {<<: *idle, ports: ["8080:80", "127.0.0.1:5353:53/udp"]}'
compose up -d
docker compose port web 80
docker compose port --protocol UDP web 53
status docker compose port web 81
