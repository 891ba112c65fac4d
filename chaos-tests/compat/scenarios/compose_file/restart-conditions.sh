# Both restart and deploy.restart_policy accept the engine's and Swarm's names. Without a condition, nothing restarts.
# Source: docker/compose, pkg/compose/create.go (getRestartPolicy).
. "$COMPAT_DIR/scenarios/compose_file/functions.bash"
cat >compose.yaml <<'YAML'
x-base: &base {image: busybox, network_mode: none}
services:
  a: {<<: *base, deploy: {restart_policy: {condition: always, delay: 5s}}}
  b: {<<: *base, deploy: {restart_policy: {condition: unless-stopped}}}
  c: {<<: *base, deploy: {restart_policy: {condition: "no"}}}
  d: {<<: *base, restart: always, deploy: {restart_policy: {max_attempts: 0, window: 1m}}}
  e: {<<: *base, restart: any}
  f: {<<: *base, restart: "on-failure:many"}
  g: {<<: *base, deploy: {restart_policy: {condition: on-failure, max_attempts: 3}}}
YAML
quiet docker compose create
docker inspect -f '{{.Name}} {{or .HostConfig.RestartPolicy.Name "no"}} {{.HostConfig.RestartPolicy.MaximumRetryCount}}' app-{a..g}-1
