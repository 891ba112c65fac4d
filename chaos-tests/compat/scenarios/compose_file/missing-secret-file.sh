# A missing secret file stops only the services that mount it, and is not created.
# Source: docker/compose, pkg/compose/create.go (buildContainerSecretMounts).
. "$COMPAT_DIR/scenarios/compose_file/functions.bash"
service 'network_mode: none' '  other: {image: busybox, network_mode: none, secrets: [key]}
secrets: {key: {file: absent}}'
status docker compose up -d app
status docker compose up -d other
ls
