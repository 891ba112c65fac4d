# A secret or config from a file is a read-only bind mount. uid, gid and mode do not change it.
# Source: docker/compose, pkg/compose/create.go (buildContainerSecretMounts).
. "$COMPAT_DIR/scenarios/compose_file/functions.bash"
echo key >key && chown 7:8 key && chmod 600 key
printf '#!/bin/sh\necho script\n' >script && chmod 755 script
service 'network_mode: none, read_only: true, secrets: [{source: key, target: sub/key, uid: "1", mode: 0444}], configs: [script]' \
  'secrets: {key: {file: key}}
configs: {script: {file: script}}'
up
inside 'stat -c "%n %u:%g %a" /run/secrets/sub/key /script; /script; echo 2>/dev/null >>/script || echo read-only'
inspect '{{range .Mounts}}{{println .Destination .Type .Source .RW}}{{end}}' | grep . | sort
