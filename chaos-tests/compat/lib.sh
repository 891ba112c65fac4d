# Functions for scenarios. See README.md.
. "$COMPAT_DIR/host.sh"
. "$COMPAT_DIR/user.sh"
. "$COMPAT_DIR/network.sh"
. "$COMPAT_DIR/registry.sh"

# status COMMAND...: runs the command without output and prints its exit code.
status() {
  "$@" >&2
  echo "exit $?"
}

# quiet COMMAND...: runs the command without output. Prints a line only if it fails.
quiet() { "$@" >&2 || echo "failed with $?: $*"; }

# lan COMMAND...: runs the command on another machine of the host's LAN, 10.98.0.254.
lan() { ip netns exec lan "$@"; }

# cache_image NAME: builds a root file system of tools/scripts/rootfs, unless it is in the cache.
cache_image() {
  local archive=$COMPAT_CACHE/images/$1.tar
  mkdir -p "$COMPAT_CACHE/images"
  (flock 9 && { [ -e "$archive" ] || "$COMPAT_DIR/../../tools/scripts/rootfs" "$COMPAT_CACHE/images" "$1" >&2; }) 9>"$archive.lock"
}

# use_image NAME: imports a root file system of tools/scripts/rootfs as the image NAME.
use_image() {
  cache_image "$1"
  quiet docker import -c 'CMD ["sh"]' "$COMPAT_CACHE/images/$1.tar" "$1"
}

# edit_image NAME SCRIPT [OPTION...]: runs the script in a copy of busybox's files, and imports them as the image NAME.
# The options are those of `docker import`.
edit_image() {
  local root
  root=$(mktemp -d -p .)
  tar xpf "$COMPAT_CACHE/images/busybox.tar" -C "$root"
  (cd "$root" && sh -ec "$2" >&2 && tar c --xattrs .) | quiet docker import "${@:3}" - "$1"
  rm -rf "$root"
}

# mentions PATTERN COMMAND...: runs the command, and prints its exit code and the first match in its output.
mentions() {
  local output
  output=$("${@:2}" 2>&1)
  echo "exit $?: $(grep -oiE -- "$1" <<<"$output" | head -n 1 | tr '[:upper:]' '[:lower:]')"
  echo "$output" >&2
}

# build_image NAME: builds the Dockerfile on standard input, with the current directory as the context.
build_image() { quiet docker build -q -t "$1" -f - .; }

# has_state CONTAINER TEMPLATE VALUE: succeeds if the template, such as '{{.State.Status}}', has this value.
has_state() { [ "$(docker inspect -f "$2" "$1")" = "$3" ]; }

# events_since TIME [FLAG...]: prints the events from TIME, a result of `date +%s.%N`, until now.
events_since() { docker events --since "$1" --until "$(date +%s.%N)" "${@:2}"; }

# start_log_server fluentd|gelf tcp|tls|udp|unix PORT|PATH: starts a log server in the background.
start_log_server() {
  python3 "$COMPAT_DIR/scenarios/logging/receiver.py" "$@" >>received &
  retry rm listening
}

# received_logs COUNT: waits until the log servers have received COUNT messages in total, and prints all messages.
received_logs() {
  retry awk "END { exit NR < $1 }" received
  cat received
}

# subnets NETWORK...: prints the name and the subnets of each network.
subnets() { docker network inspect -f '{{.Name}}{{range .IPAM.Config}} {{.Subnet}}{{end}}' "$@"; }

# addresses CONTAINER...: prints the name of each container, and its IPv4 address and gateway on each network.
addresses() {
  local each='{{$name}}={{json .IPAddress}}/{{.IPPrefixLen}} via {{json .Gateway}}'
  docker inspect -f "{{.Name}}{{range \$name, \$_ := .NetworkSettings.Networks}} $each{{end}}" "$@" | tr -d '"'
}

# fails_with TEXT COMMAND...: runs the command, and prints its exit code and whether its output contains the text.
fails_with() {
  local output code
  output=$("${@:2}" 2>&1)
  code=$?
  echo "$output" >&2
  if [[ ${output,,} == *"${1,,}"* ]]; then echo "exit $code: $1"; else echo "exit $code, without \"$1\": $output"; fi
}

# init_swarm [FLAG...]: makes the host the only manager of a swarm, until the scenario ends.
init_swarm() {
  touch "$HOST_DIR/swarm"
  docker swarm init --advertise-addr 10.98.0.1 "$@" >&2 || exit
}
