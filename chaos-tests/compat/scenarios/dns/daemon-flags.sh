# The daemon's DNS flags apply unless the container has its own, and --host-gateway-ip sets the address of host-gateway.
# Source: https://docs.docker.com/reference/cli/dockerd/#daemon-dns-options
. "$COMPAT_DIR/dns.sh"
reset_daemon --dns 10.98.0.1 --dns-search corp.example --dns-opt ndots:2 --host-gateway-ip 192.0.2.7
dns_server 10.98.0.1
for flag in --network=bridge --network=host --dns=192.0.2.53 --dns-search=.; do
  echo "$flag:" $(docker run --rm $flag busybox cat /etc/resolv.conf | settings)
done
quiet docker network create net
idle box --add-host outer:host-gateway
quiet docker network connect net box
docker exec box sh -c 'grep -w outer /etc/hosts; cat /etc/resolv.conf' | settings
docker inspect -f '{{len .HostConfig.DnsSearch}}' box
enter box
lookup www.example single
