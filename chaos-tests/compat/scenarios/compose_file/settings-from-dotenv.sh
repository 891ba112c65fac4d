# The COMPOSE_ variables in .env configure the commands. Only `up` takes COMPOSE_REMOVE_ORPHANS from there.
# Source: docker/compose, setEnvWithDotEnv in cmd/compose/compose.go.
. "$COMPAT_DIR/compose.sh"
services <<<'  web: {<<: *idle, network_mode: none}'
services old.yaml <<<'  old: {<<: *idle, network_mode: none}'
printf 'COMPOSE_%s\n' REMOVE_ORPHANS=1 PROJECT_NAME=shop >.env
compose -f old.yaml up -d
for command in kill down create 'up -d --remove-orphans=false' 'up -d'; do compose $command; echo "$command: $(states)"; done
COMPOSE_IGNORE_ORPHANS=1 says 'cannot combine' up -d
rm compose.yaml
compose down; states
