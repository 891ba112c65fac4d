# The MTU option applies to the bridge and to the containers' interfaces.
# Source: https://docs.docker.com/engine/network/drivers/bridge/#options
for mtu in 1300 9000; do
  quiet docker network create -o com.docker.network.driver.mtu=$mtu -o com.docker.network.bridge.name=br$mtu net$mtu
  box c$mtu --network net$mtu
  docker exec c$mtu cat /sys/class/net/eth0/mtu
  cat /sys/class/net/br$mtu/mtu /sys/class/net/br$mtu/brif/*/../mtu
done
