# Options of the none driver, and max-file without max-size, are accepted.
# Source: moby, daemon/logger/factory.go and jsonfilelog/jsonfilelog.go.
. "$COMPAT_DIR/scenarios/compose_file/functions.bash"
try 'network_mode: none, logging: {driver: none, options: {max-size: 1m}}'
try 'network_mode: none, logging: {driver: json-file, options: {max-file: "3"}}'
try 'network_mode: none, logging: {driver: json-file, options: {max-files: "3"}}'
