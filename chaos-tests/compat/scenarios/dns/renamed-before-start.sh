# A container that is created, renamed, connected and started resolves by its new name.
# Source: moby/moby#22466.
. "$COMPAT_DIR/dns.sh"
dns_server 10.98.0.254 lan
quiet docker network create net
quiet docker create --name old busybox sleep 1d
quiet docker rename old new
quiet docker network connect net new
quiet docker start new
enter new
lookup new old
