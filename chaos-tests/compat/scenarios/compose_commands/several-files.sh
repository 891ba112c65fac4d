# Commands apply only to the services of the given file, although other files share the project.
# Source: docker/compose, TestStartStopMultipleFiles in pkg/e2e.
. "$COMPAT_DIR/compose.sh"
services db.yaml <<<'  db: *idle'
services web.yaml <<<'  web: *idle'
compose -f db.yaml up -d; compose -f web.yaml up -d
docker compose ls --format json | grep -oE '[a-z]+\.yaml' | sort
for command in restart pause unpause stop start kill 'rm -f' down; do steps -f web.yaml $command; done
states
steps -p app down
