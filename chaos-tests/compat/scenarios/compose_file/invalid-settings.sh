# up fails on a setting that dockerd rejects, and starts nothing.
# Source: moby, daemon/container.go (validateContainerConfig, validateHostConfig).
. "$COMPAT_DIR/scenarios/compose_file/functions.bash"
for setting in 'cap_add: [FLY]' 'stop_signal: SIGNOPE' 'working_dir: relative' 'mem_limit: 1m' 'runtime: absent' \
  'healthcheck: {test: "true", interval: 1us}' 'volumes: [".:/"]' 'volumes: [{type: tmpfs, source: a, target: /a}]' \
  'environment: ["=a"]' 'uts: host, hostname: a' 'isolation: hyperv'; do
  service "network_mode: none, $setting"
  echo "$setting: $(status docker compose up -d), containers [$(docker ps -aq)]"
done
