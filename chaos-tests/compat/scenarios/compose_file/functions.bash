# Functions for the scenarios in this directory.

# values KEY...: prints the attributes of the service `app` from the canonical form, or `rejected`.
values() {
  local json key
  json=$(docker compose config --format json) || { echo rejected; return; }
  for key; do jq -cS --arg key "$key" '.services.app[$key]' <<<"$json"; done
}

# attribute KEY TEXT: loads a service whose last lines are TEXT, a printf format, and prints its attribute KEY.
attribute() {
  printf "services:\n  app:\n    image: busybox\n$2" >compose.yaml
  values "$1"
}

# service ATTRIBUTES [TOP_LEVEL]: writes a project with one sleeping service, `app`.
service() {
  printf 'services:\n  app: {image: busybox, command: sleep 300, stop_grace_period: 0s, %s}\n%s\n' "$1" "${2:-}" >compose.yaml
}

up() { quiet docker compose up -d "$@"; }

# inside COMMAND: runs a shell command in the container of `app`.
inside() { docker compose exec -T app sh -c "$1"; }

# inspect TEMPLATE: formats the container of `app`.
inspect() { docker inspect -f "$1" app-app-1; }

# try ATTRIBUTES [TOP_LEVEL]: prints whether `up` accepts the service, and removes it again.
try() {
  service "$@"
  if docker compose up -d >&2; then echo "accepted: $*"; else echo "rejected: $*"; fi
  docker compose -p app down -v -t 0 >&2
}
