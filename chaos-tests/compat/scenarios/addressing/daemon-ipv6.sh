# --ipv6 with --fixed-cidr-v6 gives the default network an IPv6 subnet.
# Source: moby, TestDaemonIPv6FixedCIDR.
reset_daemon --ipv6 --fixed-cidr-v6 fd00:9::/112
subnets bridge | tr ' ' '\n' | sort
docker run --rm busybox ip -o address show eth0 scope global | awk '{ print $4 }'
