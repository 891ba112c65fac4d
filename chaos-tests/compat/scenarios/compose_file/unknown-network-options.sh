# Driver and IPAM options that mean nothing are accepted.
# Source: the Compose files of zabbix/zabbix-docker; moby, libnetwork/drivers/bridge/bridge_linux.go.
. "$COMPAT_DIR/scenarios/compose_file/functions.bash"
service 'networks: {default: {driver_opts: {com.example.endpoint: 1}}}' 'networks:
  default:
    driver_opts: {com.docker.network.enable_ipv6: "false", com.example.option: x, com.docker.network.bridge.enable_icc: "True"}
    ipam: {driver: default, options: {a: b}}'
up
inside 'ls /sys/class/net | grep eth'
