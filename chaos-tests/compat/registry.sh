# Functions for the scripted registry. `registry.py --help` lists its options, profiles and habits.

# start_registry [PORT] [OPTION...]: starts a registry on every address of the host, by default on port 5000. Sets
# REGISTRY to 127.0.0.1:PORT, which the functions below use. With --auth, the login is `user` and `secret`.
start_registry() {
  local port=5000
  if [[ ${1:-} == [0-9]* ]]; then port=$1 && shift; fi
  REGISTRY=127.0.0.1:$port
  : >"$HOST_DIR/registry-$port.log"
  python3 "$COMPAT_DIR/registry.py" --port "$port" --ready "$HOST_DIR/registry-$port.ready" "$@" >>"$HOST_DIR/registry-$port.log" &
  retry rm "$HOST_DIR/registry-$port.ready"
}

# registry_requests: prints the requests since the last call, as METHOD PATH STATUS CALLER. The caller is a user's name,
# `anonymous` for an anonymous token, `invalid`, or `-` without an Authorization header.
registry_requests() {
  local log=$HOST_DIR/registry-${REGISTRY##*:}.log requests
  requests=$(cat "$log")
  : >"$log"
  [ -z "$requests" ] || echo "$requests"
}

# registry_login [SERVER]: logs in until the scenario ends.
registry_login() { quiet docker login -u user --password-stdin "${1:-$REGISTRY}" <<<secret; }

# registry COMMAND [ARGUMENT...]: controls a registry that serves plain HTTP.
#   seed REPOSITORY[:TAG] [TEXT]            stores a tiny image with the label text=TEXT, and prints its layer's digest
#   fault PATTERN COUNT ACTION [HEADER...]  changes the next COUNT responses to requests whose "METHOD PATH" matches.
#                                           ACTION is a status, drop, cut, corrupt, expire (all tokens) or pass.
#   heal                                    removes the faults
#   habits [HABIT...]                       replaces the habits
#   pull-limit COUNT                        sets the number of remaining pulls
#   user NAME:PASSWORD                      replaces the login
registry() { printf '%s\n' "${@:2}" | curl -fsS --noproxy '*' --data-binary @- "http://$REGISTRY/_/$1"; }
