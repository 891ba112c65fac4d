# With --ipv6, the gateway is ::1 and containers get ::2 upward. Without it, an IPv6 subnet is not used.
# Source: https://docs.docker.com/engine/daemon/ipv6/
quiet docker network create --ipv6 --subnet 10.6.0.0/24 --subnet fd00:7::/64 dual
quiet docker run -d --init --name one --network dual busybox sleep 300
quiet docker run -d --init --name two --network dual --ip6 fd00:7::77 busybox sleep 300
docker inspect -f '{{with .NetworkSettings.Networks.dual}}{{.IPAddress}} {{.GlobalIPv6Address}}/{{.GlobalIPv6PrefixLen}} {{.IPv6Gateway}}{{end}}' one two
docker network inspect -f '{{.EnableIPv6}}' dual
subnets dual
quiet docker network create --subnet 10.7.0.0/24 --subnet fd00:8::/64 plain
docker network inspect -f '{{.EnableIPv6}}' plain
docker run --rm --network plain busybox ip -o address show eth0 scope global | awk '{ print $4 }'
