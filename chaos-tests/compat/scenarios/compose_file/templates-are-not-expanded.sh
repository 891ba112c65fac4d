# Swarm's templates are ordinary text under up.
# Source: docker/compose, pkg/compose/create.go (getCreateConfigs).
. "$COMPAT_DIR/scenarios/compose_file/functions.bash"
service 'network_mode: none, environment: {A: "{{.Task.Slot}} {{.Node.Hostname}}"}, hostname: "h{{.Task.Slot}}", tmpfs: ["/{{.Task.Slot}}"]'
up
inside 'echo "$A"; hostname; ls -d /{*'
