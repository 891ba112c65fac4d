# A name that is also an alias and the host name has one record.
# Source: containers/aardvark-dns#120.
. "$COMPAT_DIR/dns.sh"
quiet docker network create net
idle one --network net --network-alias one --network-alias twice --network-alias twice --hostname one
enter one
lookup one twice
