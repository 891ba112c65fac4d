# A container connects to the daemon's metrics port. Orca allows that only with host-gateway, and logs that.
# Source: https://docs.docker.com/engine/network/drivers/bridge/
stop_daemon
start_daemon --metrics-addr 0.0.0.0:9323
box allowed --add-host host.docker.internal:host-gateway
box plain
for client in allowed plain; do status at $client curl -sf -o /dev/null -m 20 http://10.98.0.1:9323/metrics; done
[ "$ENGINE" = docker ] || retry grep -e '--add-host host.docker.internal:host-gateway' "$HOST_DIR/daemon.log"
