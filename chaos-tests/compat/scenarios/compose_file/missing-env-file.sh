# A missing env_file stops only the commands that create the containers of its service.
# Source: docker/compose, pkg/e2e/env_file_test.go (TestUnusedMissingEnvFile).
. "$COMPAT_DIR/scenarios/compose_file/functions.bash"
service 'network_mode: none' '  other: {image: busybox, env_file: absent.env}'
for command in 'up -d app' ps logs 'exec -T app true' 'config --services' 'config --images' 'config app' build 'restart app' \
  'config -q' 'up -d' stop down; do
  echo "$command: $(status docker compose $command)"
done
