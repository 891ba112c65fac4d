# Options for another type of mount are ignored.
# Source: docker/compose, pkg/compose/create.go (buildMountOptions).
. "$COMPAT_DIR/scenarios/compose_file/functions.bash"
service 'network_mode: none, volumes: [
  {type: volume, source: data, target: /a, tmpfs: {size: 1m}, consistency: cached},
  {type: tmpfs, target: /b, bind: {propagation: rslave}, volume: {nocopy: true}}]' 'volumes: {data: {}}'
up
inside 'head -c 2000000 /dev/zero >/a/large && echo no size limit; stat -f -c %T /b'
