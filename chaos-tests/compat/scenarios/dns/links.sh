# On a user-defined network, a link is a private alias for a name. Its target may be created or replaced later.
# Source: moby, TestUserDefinedNetworkLinks and TestUserDefinedNetworkLinksWithRestart.
. "$COMPAT_DIR/dns.sh"
dns_server 10.98.0.254 lan
quiet docker network create net
idle client --network net --link db:store
enter client
lookup store
idle db --network net
enter db
lookup store
enter client
lookup store store.net
quiet docker rm -f db
idle db --network net
enter client
lookup store
docker exec client sh -c 'env; cat /etc/hosts' | grep -ci store
