# The next --dns server is tried if one fails, and the embedded server's own address is skipped.
# Source: moby, TestIntDNSAsExtDNS and forwardExtDNS in libnetwork/resolver.go.
. "$COMPAT_DIR/dns.sh"
dns_server 10.98.0.254 lan
quiet docker network create net
idle good --network net --dns 127.0.0.11 --dns 127.0.0.9 --dns 10.98.0.254
idle bad --network net --dns 127.0.0.11
enter good
lookup www.example
enter bad
lookup www.example
echo "question repeated: $(inside dig @127.0.0.11 +noall +question www.example | grep -c www.example)"
