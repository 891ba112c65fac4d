# Functions for scenarios about connectivity. See README.md.
#
# A PLACE is `host`, `lan` or the name of a running container.

# at PLACE COMMAND...: runs a program of the host in the network namespace of PLACE.
at() {
  case $1 in
    host) "${@:2}" ;;
    lan) lan "${@:2}" ;;
    *) nsenter --net --target "$(docker inspect -f '{{.State.Pid}}' "$1")" "${@:2}" ;;
  esac
}

# box NAME [RUN-FLAG...]: runs an idle container that may configure its network.
box() { quiet docker run -d --name "$1" --cap-add NET_ADMIN "${@:2}" busybox sleep 300; }

# serve PLACE [PORT [MULTICAST-GROUP...]]: answers TCP and UDP on PORT (default 80) with "PLACE saw CLIENT-ADDRESS".
serve() {
  local ready
  ready=$(mktemp -u -p .)
  at "$1" /usr/bin/python3 -IS "$COMPAT_DIR/peer.py" serve "$1" "${2:-80}" "$ready" "${@:3}" >&2 &
  retry test -e "$ready"
}

# ask PLACE ADDRESS [PORT [tcp|udp]]: prints the answer of a server that `serve` started.
ask() { echo "$1 -> ${*:2}: $(at "$1" /usr/bin/python3 -IS "$COMPAT_DIR/peer.py" ask 20 "${@:2}")"; }

# try PLACE ADDRESS [PORT [tcp|udp]]: like `ask`, for a request that should fail. It waits only one second.
try() { echo "$1 -> ${*:2}: $(at "$1" /usr/bin/python3 -IS "$COMPAT_DIR/peer.py" ask 1 "${@:2}")"; }

# bridge_netfilter 0|1: sets whether frames on bridges pass the IP firewall, until the scenario ends.
bridge_netfilter() {
  local setting=/proc/sys/net/bridge/bridge-nf-call-iptables
  [ -e $setting ] || return 0
  trap "echo ${first_bridge_netfilter:=$(cat $setting)} >$setting" EXIT
  echo "$1" >$setting
}
