# The zone of a DNS server's address names an interface of the container.
# Source: RFC 4007, section 11.
. "$COMPAT_DIR/dns.sh"
up <<'END'
services:
  server: *idle
  client: {<<: *idle, dns: "fe80::53%eth0"}
  direct: {<<: *idle, dns: "fe80::53%eth0", network_mode: bridge}
networks:
  default: {enable_ipv6: true, ipam: {config: [{subnet: "fd00:7::/64"}]}}
END
docker exec app-direct-1 cat /etc/resolv.conf | settings
at app-server-1 ip address add fe80::53/64 dev eth0 nodad
dns_server fe80::53%eth0 at app-server-1
enter app-client-1
query www.example
query +tcp www.example
