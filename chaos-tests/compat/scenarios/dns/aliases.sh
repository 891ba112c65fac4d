# An alias belongs to one network, and resolves to all containers that share it.
# Source: moby, TestUserDefinedNetworkConnectDisconnectAlias.
. "$COMPAT_DIR/dns.sh"
dns_server 10.98.0.254 lan
quiet docker network create front
quiet docker network create back
idle one --network front --network-alias pool --network-alias first
idle two --network front --network-alias pool
quiet docker network connect --alias hidden back one
enter two
lookup pool first hidden one.back
quiet docker network connect back two
enter two
lookup hidden hidden.back hidden.front one.back
quiet docker network disconnect front one
lookup pool first
