# What `stack deploy`, `stack rm` and the lists print.
# Sources: docker/cli, e2e/stack and stack/*_test.go.
. "$COMPAT_DIR/swarm.sh"
init_swarm
echo data >file
cat >stack.yml <<'END'
services:
  web:
    image: busybox
    command: sleep 600
    stop_signal: KILL
    secrets: [token]
    configs: [settings]
secrets: {token: {file: ./file}}
configs: {settings: {file: ./file}}
END
echo 'services: {extra: {image: busybox, deploy: {replicas: 0}}}' >extra.yml
# Orca's CLI adds what will happen to the tasks, and omits unchanged services.
deploy() { show stack deploy -d --resolve-image never "$@" | sed -e 's/: .*//' -e '/^Updating/d' | sort; }
deploy -c stack.yml -c extra.yml shop10
deploy -c - shop9 <extra.yml
retry has_tasks shop10_web 1 Running
show stack ls
show stack ls --format json
show stack services --format '{{.Name}} {{.Replicas}}' shop10
show stack services --format '{{.Name}}' -f name=shop10_w shop10
show stack ps --format '{{.Name}} {{.DesiredState}}' shop10
show stack ps -f desired-state=shutdown shop10
show stack ps shop9
show service inspect -f '{{json .Spec.Labels}}' shop10_web
show secret ls --format '{{.Name}} {{.Labels}}'
deploy -c stack.yml --prune shop10
# Orca removes a pruned service only once the release has succeeded.
retry eval '[ "$(docker stack services -q shop10 | wc -l)" = 1 ]'

for command in ps services 'services -q' rm; do show stack $command missing; done
show stack rm ' '
deploy shop
deploy -c missing.yml shop
deploy -c extra.yml --resolve-image sometimes shop
deploy -c - shop <<<'services: {a: {image: busybox, colour: red}}'
deploy -c - shop <<<'{services: {a: {image: busybox, networks: [out]}}, networks: {out: {external: true}}}'
show stack rm shop10 shop9
show stack ls
