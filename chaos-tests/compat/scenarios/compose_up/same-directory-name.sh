# Directories with the same name are one project.
# Source: docker/compose, projectOrName in cmd/compose/compose.go.
. "$COMPAT_DIR/compose.sh"
mkdir -p one/app two/app
for dir in one two; do services $dir/app/compose.yaml <<<'  web: *idle'; done
compose -f one/app/compose.yaml up -d; new_containers
compose -f two/app/compose.yaml up -d; new_containers
compose -f two/app/compose.yaml down; states
