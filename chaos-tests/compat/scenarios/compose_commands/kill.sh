# `kill` signals the services of the file, and orphans only on request. `up` starts them again immediately.
# Source: docker/compose, kill in pkg/compose/kill.go.
. "$COMPAT_DIR/compose.sh"
services old.yaml <<<'  old: *idle'
services <<<'  web: *idle'
compose -f old.yaml up -d; compose up -d
steps kill; steps up -d
steps kill --remove-orphans; states
says 'No container to kill' kill
