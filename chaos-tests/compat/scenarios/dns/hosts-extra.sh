# Extra hosts keep their order and may repeat a name. host-gateway is the gateway of the default bridge on every network.
# Source: moby, buildSandboxOptions in daemon/container_operations.go.
. "$COMPAT_DIR/dns.sh"
gateway=$(docker network inspect -f '{{(index .IPAM.Config 0).Gateway}}' bridge)
quiet docker network create net
docker run --rm --add-host b.test:192.0.2.2 --add-host a.test=192.0.2.1 --add-host 'b.test=[2001:db8::2]' busybox \
  grep test /etc/hosts
for network in bridge net host none; do
  docker run --rm --network $network --add-host $network.test:host-gateway busybox grep -F .test /etc/hosts |
    sed "s/^$gateway\b/GATEWAY/"
done
