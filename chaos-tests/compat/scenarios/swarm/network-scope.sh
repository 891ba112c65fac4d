# Bridge and macvlan networks can have the scope swarm. With --config-from, a task gets its address from its node's
# config-only network, and is rejected until that exists.
# Source: Docker's documentation of `network create`; moby, TestServiceWithPredefinedNetwork.
trap 'docker service rm app_web >&2; retry docker network rm -f settings >&2' EXIT
task() { docker ps -q -f "name=$1" | grep .; }
rejected() { docker service ps --no-trunc --format '{{.CurrentState}} {{.Error}}' app_web | grep -q '^Rejected.*settings'; }

init_swarm
quiet docker network create -d macvlan --scope swarm --config-from settings office
quiet docker network create -d bridge --scope swarm side
docker network inspect -f '{{.Name}} {{.Driver}} {{.Scope}} {{.ConfigOnly}} from={{.ConfigFrom.Network}}' office side
subnets office

cat >stack.yml <<'END'
services:
  web:
    image: busybox
    command: sleep 300
    stop_signal: SIGKILL
    networks: [office, side]
    deploy: {restart_policy: {delay: 1s}}
networks:
  office: {external: true}
  side: {external: true}
END
quiet docker stack deploy --detach --resolve-image never -c stack.yml app
retry rejected && echo "rejected without the settings"

quiet docker network create --config-only --subnet 10.98.0.0/24 --ip-range 10.98.0.77/32 --gateway 10.98.0.254 \
  -o parent=eth0 settings
retry task app_web
web=$(task app_web)
serve "$web"
ask lan 10.98.0.77 | sed "s/$web/web/"
subnets office
docker network ls -f driver=macvlan --format '{{.Name}} {{.Scope}}'

fails_with "is in use" docker network rm settings
status docker network rm office
status docker run --rm --network office busybox true
docker network prune -f
