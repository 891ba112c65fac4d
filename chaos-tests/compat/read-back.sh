# Functions for the scenarios that compare what a client writes to the Engine API with what it reads back.

# engine PATH [BODY]: prints the response to a GET request, or to a POST request if there is a body.
engine() {
  local host=${DOCKER_HOST:-$ORCA_HOST}
  curl -sS --fail-with-body --unix-socket "${host#unix://}" -H Content-Type:application/json ${2:+-d "$2"} "http://d/v1.45$1"
}

# fields PATH FIELD...: prints fields of an object, such as Spec.Name, as JSON with sorted keys and without nulls.
fields() {
  engine "$1" | python3 -S -c '
import functools, json, sys
without_nulls = lambda it: {key: value for key, value in it.items() if value is not None}
found = json.load(sys.stdin, object_hook=without_nulls, parse_float=lambda text: float(text) or 0)
for field in sys.argv[1:]:
    print(json.dumps(functools.reduce(lambda it, key: (it or {}).get(key), field.split("."), found), sort_keys=True))' "${@:2}"
}

# replace_spec PATH SPEC [QUERY]: updates the current version of a swarm object.
replace_spec() { engine "$1/update?version=$(fields "$1" Version.Index)&${3:-}" "$2"; }
