# A pull policy that cannot apply does not stop a service whose image exists.
# Source: docker/compose, pkg/compose/pull.go.
. "$COMPAT_DIR/scenarios/compose_file/functions.bash"
try 'network_mode: none, pull_policy: build'
try 'network_mode: none, pull_policy: missing, pull_refresh_after: 1h'
