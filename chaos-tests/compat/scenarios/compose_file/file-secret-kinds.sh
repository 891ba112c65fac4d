# The file of a secret or config may be a directory, large or empty. A volume with the same target wins.
# Source: docker/compose, pkg/compose/create.go (fillBindMounts).
. "$COMPAT_DIR/scenarios/compose_file/functions.bash"
mkdir certs && echo cert >certs/ca.pem && head -c 2000000 /dev/zero >big && : >empty && echo volume >other
service 'network_mode: none, secrets: [certs, empty], configs: [big, {source: big, target: /taken}], volumes: ["./other:/taken"]' \
  'secrets: {certs: {file: certs}, empty: {file: empty}}
configs: {big: {file: big}}'
up
inside 'cat /run/secrets/certs/ca.pem /taken; stat -c "%n %s" /big /run/secrets/empty'
