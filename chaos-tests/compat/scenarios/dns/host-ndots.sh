# The host's ndots option stops unknown names without a dot from being forwarded, unless other options replace it.
# Source: moby, rebuildDNS in libnetwork/sandbox_dns_unix.go.
. "$COMPAT_DIR/dns.sh"
cp /etc/resolv.conf original
trap 'cat original >/etc/resolv.conf' EXIT
echo 'options ndots:2' >>/etc/resolv.conf
dns_server 10.98.0.254 lan
quiet docker network create net
idle inherited --network net
idle replaced --network net --dns-option rotate
enter inherited
lookup first
enter replaced
lookup second
cat 10.98.0.254.log
