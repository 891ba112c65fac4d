# The words after the command of CMD-SHELL become the shell's positional parameters.
# Source: moby, daemon/health.go (cmdProbe.run).
. "$COMPAT_DIR/scenarios/compose_file/functions.bash"
service 'network_mode: none, healthcheck: {test: [CMD-SHELL, "echo $$0/$$1/$$#", a b, c], interval: 100ms, timeout: 0s}'
up --wait
inspect '{{(index .State.Health.Log 0).Output}}' | grep .
