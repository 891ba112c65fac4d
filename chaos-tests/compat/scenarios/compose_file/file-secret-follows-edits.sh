# A container sees an edit of a secret's file immediately, and a replaced file after a restart. up does not recreate it.
# Source: docker/compose, pkg/compose/create.go (buildContainerSecretMounts).
. "$COMPAT_DIR/scenarios/compose_file/functions.bash"
echo one >key
service 'network_mode: none, secrets: [key]' 'secrets: {key: {file: key}}'
up
id=$(inspect '{{.Id}}')
echo two >key
inside 'cat /run/secrets/key'
echo three >new && mv new key
up
inside 'cat /run/secrets/key'
quiet docker compose restart
inside 'cat /run/secrets/key'
[ "$(inspect '{{.Id}}')" = "$id" ] && echo same container
