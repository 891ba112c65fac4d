# Functions for scenarios of the Compose commands. The project is named `app`.

# services [FILE]: writes standard input under `services:` of a Compose file. `*idle` is a service that only waits.
services() {
  { printf 'x-idle: &idle {image: busybox, command: sleep 600, init: true}\nservices:\n' && cat; } >"${1:-compose.yaml}"
}

# compose ARG...: runs a Compose command without output. Prints a line only if it fails.
compose() { quiet docker compose "$@"; }

# steps ARG...: runs a Compose command, and prints the progress steps of each container and the exit code.
steps() {
  echo "\$ compose $*"
  docker compose "$@" >steps.log 2>&1
  local code=$?
  cat steps.log >&2
  awk '$1 == "Container" && !seen[$0]++ { name = $2; $1 = $2 = ""; all[name] = all[name] substr($0, 2) }
    END { for (name in all) print name ":" all[name] }' steps.log | sort
  echo "exit $code"
}

# says PATTERN ARG...: runs a Compose command, and prints the distinct matches of the pattern and the exit code.
says() {
  echo "\$ compose ${*:2}"
  docker compose "${@:2}" >says.log 2>&1
  local code=$?
  cat says.log >&2
  grep -oE -- "$1" says.log | sort -u
  echo "exit $code"
}

# states: prints the name and state of every container on one line.
states() { echo "containers:" $(docker ps -a --format '{{.Names}}={{.State}}' | sed -E 's/-run-[0-9a-f]{12}/-run/' | sort); }

# new_containers: prints the names of the containers that were created since the last call.
new_containers() {
  touch known.txt
  docker ps -a --format '{{.Names}} {{.ID}}' | sort >current.txt
  echo "new:" $(comm -13 known.txt current.txt | cut -d' ' -f1)
  mv current.txt known.txt
}

# plain_log FILE: prints the output of an attached command without line erasing and without the padding of its prefixes.
plain_log() { sed -E 's/\r|\x1b\[K//g; s/ +\|/ |/' "$1"; }

# until_shown WORD FILE: prints a command with which a container waits until an attached `up` has written WORD to FILE.
# Docker Compose reports an exit, and ends, without waiting for the container's output. Orca's client must need no help.
until_shown() {
  if [ "$CLIENT" = docker ]; then echo "until grep -qw \"$1\" $2; do sleep 0.1; done"; else echo true; fi
}

# start_watch [ARG...]: runs `compose watch` in the background, and waits until it watches.
start_watch() {
  docker compose watch "$@" > >(tee "$SCENARIO_DIR/watch.log" >&2) 2>&1 &
  retry grep 'Watch enabled' "$SCENARIO_DIR/watch.log"
}

# eventually CONTAINER SCRIPT: waits until the script succeeds in the container, and prints it.
eventually() { retry docker exec "$1" sh -ec "$2" && echo "$1: $2"; }
