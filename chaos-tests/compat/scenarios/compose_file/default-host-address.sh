# A network's host_binding_ipv4 is the address of the ports that name none.
# Source: moby, libnetwork/drivers/bridge/bridge_linux.go (fromLabels).
. "$COMPAT_DIR/scenarios/compose_file/functions.bash"
service 'ports: ["8080:80", "10.98.0.1:8081:81"]' 'networks: {default: {driver_opts: {com.docker.network.bridge.host_binding_ipv4: 127.0.0.1}}}'
up
docker port app-app-1 | sort
