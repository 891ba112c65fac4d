# A loopback address in --dns is the container's own loopback interface, not the host's.
# Source: moby, TransformForIntNS in libnetwork/internal/resolvconf/resolvconf.go.
. "$COMPAT_DIR/dns.sh"
quiet docker network create net
idle client --network net --dns 127.0.0.2
enter client
dns_server 127.0.0.2
lookup host.example
mv 127.0.0.2.log host.log
dns_server 127.0.0.2 inside
lookup own.example
cat host.log
