# Functions for the scenarios in dns/.

# dns_server ADDRESS [PREFIX...]: starts dns-server, under a command such as `lan`. It logs queries to ADDRESS.log.
dns_server() {
  "${@:2}" "$COMPAT_DIR/dns-server" "$1" >"$1.log" &
  retry grep -q ready "$1.log"
}

# idle NAME [FLAG...]: starts a container that does nothing.
idle() { quiet docker run -d --name "$@" busybox sleep 1d; }

# up [FLAG...]: starts the project whose services are on standard input. `*idle` and `*httpd` are service templates.
up() {
  {
    echo 'x-idle: &idle {image: busybox, command: sleep 1d, init: true}'
    echo 'x-httpd: &httpd {image: busybox, command: httpd -f -p 80 -h /etc, init: true}'
    cat
  } >compose.yaml
  quiet docker compose up -d "$@"
}

# enter CONTAINER: selects the container whose network namespace `inside`, `lookup` and `query` use. Also learns the
# current addresses of all containers, for `label`.
enter() {
  local template='{{range $name, $on := .NetworkSettings.Networks}}{{$on.IPAddress}} {{$.Name}}@{{$name}}
{{$on.GlobalIPv6Address}} {{$.Name}}@{{$name}}(v6)
{{end}}'
  pid=$(docker inspect -f '{{.State.Pid}}' "$1")
  docker inspect -f "$template" $(docker ps -q) |
    awk 'NF == 2 { gsub(/\./, "\\.", $1); print "s/\\b" $1 "\\b/" substr($2, 2) "/g" }' >labels.sed
}

# inside COMMAND...: runs a program of the host in the selected network namespace.
inside() { nsenter -n -t "$pid" "$@"; }

# label: replaces each container address with CONTAINER@NETWORK.
label() { sed -f labels.sed; }

# query DIG_ARGUMENT...: prints the response code and the sorted answers of the embedded DNS server.
query() {
  local response
  response=$(inside dig @127.0.0.11 +tries=1 +time=30 +noall +comments +answer "$@")
  echo $(grep -oP 'status: \K\w+' <<<"$response" || echo no response) \
    $(grep -v '^;' <<<"$response" | awk 'NF { $1 = $2 = $3 = $4 = ""; print }' | label | sort)
}

# lookup NAME...: prints each name with the result of an A query.
lookup() {
  local name
  for name; do echo "$name: $(query "$name")"; done
}

# is_gone NAME: succeeds if the name does not resolve.
is_gone() { [ "$(query "$1")" = NXDOMAIN ]; }

# settings: removes the comments and blank lines of a resolv.conf, which name the engine.
settings() { grep -v -e '^#' -e '^$'; }
