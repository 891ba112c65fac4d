# An alias that is not a valid host name does not break the other names.
# Source: containers/podman#25927.
. "$COMPAT_DIR/dns.sh"
quiet docker network create net
idle one --network net --network-alias 'a b' --network-alias good
enter one
lookup one good
