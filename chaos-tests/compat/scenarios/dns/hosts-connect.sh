# Connecting a running container adds its new address to its hosts file, and disconnecting removes it.
# Source: moby, updateHostsFile and deleteHostsEntries in libnetwork/sandbox_dns_unix.go.
. "$COMPAT_DIR/dns.sh"
quiet docker network create front
quiet docker network create back
idle client --network front --hostname box
quiet docker network connect back client
enter client
docker exec client grep box /etc/hosts | label
quiet docker network disconnect back client
echo == disconnected
docker exec client grep box /etc/hosts | label
