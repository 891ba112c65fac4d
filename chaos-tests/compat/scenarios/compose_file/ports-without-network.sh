# Ports are discarded with the network modes host and none, and rejected with another container's network.
# Source: moby, daemon/daemon_unix.go and runconfig/hostconfig.go.
. "$COMPAT_DIR/scenarios/compose_file/functions.bash"
for mode in host none; do
  service "network_mode: $mode, ports: [\"8080:80\"], mac_address: \"02:42:00:00:00:09\""
  up
  echo "$mode: $(inspect '{{.State.Status}}') [$(docker port app-app-1)]"
done
service 'network_mode: none' '  side: {image: busybox, network_mode: "service:app", ports: ["8080:80"]}'
status docker compose up -d side
