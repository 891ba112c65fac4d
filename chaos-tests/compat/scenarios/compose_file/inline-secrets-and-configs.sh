# Secrets and configs from variables or content get the requested owner and mode. An empty one creates no file.
# Source: docker/compose, pkg/compose/secrets.go.
. "$COMPAT_DIR/scenarios/compose_file/functions.bash"
export TOKEN=hunter2 EMPTY=
echo file >key
service 'network_mode: none, secrets: [{source: token, uid: "7", gid: "8", mode: 0440}, empty, key], configs: [motd]' \
  'secrets: {token: {environment: TOKEN}, empty: {environment: EMPTY}, key: {file: key}}
configs: {motd: {content: "hello $TOKEN"}}'
up
inside 'stat -c "%n %u:%g %a" /run/secrets/token /motd; cat /run/secrets/token; echo; cat /motd; echo; ls /run/secrets'
