# A container connects to the cloud metadata address. Orca allows that only with --add-host, and logs how to allow it.
# Source: https://docs.docker.com/engine/network/drivers/bridge/
lan ip address add 169.254.169.254/32 dev eth0
trap 'lan ip address del 169.254.169.254/32 dev eth0' EXIT
serve lan 7000
box allowed --add-host metadata:169.254.169.254
box plain
ask allowed 169.254.169.254 7000
ask plain 169.254.169.254 7000
[ "$ENGINE" = docker ] || retry grep -e '--add-host metadata:169.254.169.254' "$HOST_DIR/daemon.log"
