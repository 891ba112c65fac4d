# Functions for scenarios on a swarm.
. "$COMPAT_DIR/read-back.sh"

# without_ids: replaces the IDs of swarm objects, and times.
without_ids() {
  sed -E -e 's/\b[a-z0-9]{25}\b/ID/g' -e 's/[0-9]{4}-[0-9-]{5}([T ])[0-9:.]{8,}/DATE\1TIME/g' \
    -e 's/([0-9]+|([Ll]ess than|[Aa]bout) a) (second|minute)s? ago/AGO/g'
}

# show ARG...: prints a docker command, its standard output, and its exit code unless that is 0.
show() {
  { echo "\$ $*" && docker "$@" || echo "exit $?"; } | without_ids
}

# http METHOD PATH [BODY]: prints a request to the Engine API, and the status of the response.
http() {
  local host=${DOCKER_HOST:-$ORCA_HOST}
  curl -gsS --unix-socket "${host#unix://}" -X "$1" -H Content-Type:application/json ${3:+-d "$3"} -o response \
    -w '%{http_code}' "http://d/v1.45${2//\"/%22}"
  echo " $*" | sed -E 's/version=[0-9]+/version=N/' | without_ids
}

# service NAME SCRIPT [FLAG...]: creates a service that runs a shell script, and does not wait for it.
service() {
  quiet docker service create -d --no-resolve-image --stop-signal KILL --name "$1" "${@:3}" busybox:latest sh -c "$2"
}

# has_tasks SERVICE COUNT STATE: succeeds if exactly COUNT tasks are in a state such as Running.
has_tasks() { [ "$(docker service ps --format '{{.CurrentState}}' "$1" | grep -c "^$3")" = "$2" ]; }

# has_logs SERVICE COUNT: succeeds if the service has logged COUNT lines.
has_logs() { [ "$(timeout 10 docker service logs --raw "$1" 2>&1 | wc -l)" = "$2" ]; }
