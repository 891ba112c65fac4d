# `down` removes orphans and one-off containers only with --remove-orphans.
# Source: docker/compose, TestStartStopWithOneOffs in pkg/e2e.
. "$COMPAT_DIR/compose.sh"
services old.yaml <<<'  old: *idle'
services <<<'  web: *idle'
compose -f old.yaml up -d; compose up -d; compose run -d web
compose stop; states
compose down; states
compose down --remove-orphans; states
docker network ls --format '{{.Name}}' | grep -c app
