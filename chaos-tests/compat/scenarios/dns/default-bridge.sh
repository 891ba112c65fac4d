# The default bridge has no embedded DNS server. Its containers query the host's name servers directly.
# Source: moby, serviceDiscoveryOnDefaultNetwork in daemon/container_operations_unix.go.
. "$COMPAT_DIR/dns.sh"
dns_server 10.98.0.254 lan
idle one
enter one
docker exec one cat /etc/resolv.conf | settings
lookup one
status docker exec one nslookup -type=a one
docker exec one nslookup -type=txt who.example | grep -o 'at .* over udp'
status docker run --rm --network-alias other busybox true
