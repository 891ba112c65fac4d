# An unknown condition is rejected, and so is a limit on any condition but on-failure.
# Source: moby, api/types/container/hostconfig.go (ValidateRestartPolicy).
. "$COMPAT_DIR/scenarios/compose_file/functions.bash"
try 'network_mode: none, restart: Always'
try 'network_mode: none, restart: "always:3"'
try 'network_mode: none, deploy: {restart_policy: {condition: any, max_attempts: 3}}'
