# --bip sets the address and subnet of the default network, --fixed-cidr the range for containers, and --mtu its MTU.
# Source: moby, TestDaemonBridgeIP and TestDaemonBridgeFixedCidr.
reset_daemon --bip 192.168.77.5/24 --fixed-cidr 192.168.77.128/25 --mtu 1400
docker network inspect -f '{{json .IPAM.Config}}' bridge
quiet docker run -d --init --name box busybox sleep 300
addresses box
docker exec box cat /sys/class/net/eth0/mtu
quiet docker network create first
subnets first
