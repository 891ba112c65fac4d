# network_mode accepts default and the name of an existing network.
# Source: docker/compose, pkg/compose/create.go (defaultNetworkSettings).
. "$COMPAT_DIR/scenarios/compose_file/functions.bash"
quiet docker network create proxy
for mode in default proxy; do
  service "network_mode: $mode"
  up
  inspect '{{range $name, $_ := .NetworkSettings.Networks}}{{$name}}{{end}}'
done
service 'network_mode: absent'
status docker compose up -d
