# A service name may be one character, a project name long, and a container name may start with a slash.
# Source: moby, daemon/names/names.go.
. "$COMPAT_DIR/scenarios/compose_file/functions.bash"
name=$(printf 'p%.0s' {1..70})
cat >compose.yaml <<YAML
name: $name
x-base: &base {image: busybox, network_mode: none}
services: {a: *base, _: *base, b: {<<: *base, container_name: /own}}
YAML
quiet docker compose create
docker ps -a --format '{{.Names}}' | sed "s/$name/PROJECT/" | sort
