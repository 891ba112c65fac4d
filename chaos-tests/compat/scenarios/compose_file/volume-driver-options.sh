# The local volume driver rejects options that it does not know.
# Source: moby, volume/local/local_unix.go (validateOpts).
. "$COMPAT_DIR/scenarios/compose_file/functions.bash"
try 'network_mode: none, volumes: ["data:/data"]' 'volumes: {data: {driver_opts: {typ: none}}}'
try 'network_mode: none' 'volumes: {unused: {driver: absent}}'
