# A container's hostname is a DNS name. The domain name is not appended to it.
# Source: moby, buildEndpointDNSNames in daemon/container_operations.go.
. "$COMPAT_DIR/dns.sh"
dns_server 10.98.0.254 lan
quiet docker network create net
idle one --network net --hostname pg --domainname corp.test
idle two --network net --hostname Mail.corp.test
enter one
lookup pg pg.net pg.corp.test mail.corp.test mail mail.corp.test.net
docker inspect -f '{{range .NetworkSettings.Networks}}{{.DNSNames}}{{end}}' one | sed -E 's/[0-9a-f]{12}/SHORT_ID/'
