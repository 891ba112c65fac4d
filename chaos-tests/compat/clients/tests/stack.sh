# `docker stack deploy` converges, leaves unchanged services alone, updates and prunes. `docker stack rm` removes it all.
web_image
docker swarm init --advertise-addr 10.98.0.1
echo hunter2 >password
echo blue >theme
cat >web.yml <<'EOF'
services:
  web:
    image: web
    environment: [TEXT]
    ports: ["8080:80"]
    secrets: [password]
    configs: [theme]
    healthcheck: {test: wget -qO- 127.0.0.1, interval: 1s, start_period: 1m}
    deploy: {replicas: 2, update_config: {order: start-first, monitor: 1s}}
secrets:
  password: {file: password}
configs:
  theme: {file: theme}
EOF
cat >agent.yml <<'EOF'
services:
  agent:
    image: web
    volumes: ["data:/data", "/var/run/docker.sock:/var/run/docker.sock"]
    deploy: {mode: global}
volumes:
  data:
EOF
deploy() { TEXT=$1 timeout 300 docker stack deploy --detach=false --quiet --resolve-image never "${@:2}" shop; }
replicas() { docker stack services --format '{{.Name}} {{.Replicas}}' shop | xargs; }
tasks() { docker stack ps -q shop | sort; }
in_task() { docker exec "$(docker ps -q -f "label=com.docker.swarm.service.name=shop_$1" | head -n 1)" "${@:2}"; }
get() { curl -s -m 5 http://10.98.0.1:8080; }

deploy one -c web.yml -c agent.yml
prints 'shop 2' docker stack ls --format '{{.Name}} {{.Services}}'
prints 'shop_agent 1/1 shop_web 2/2' replicas
retry prints one get
retry prints one in_task agent wget -qO- web
in_task agent test -S /var/run/docker.sock
prints $'hunter2\nblue' in_task web cat /run/secrets/password /theme
prints $'one\none' docker service logs --raw shop_web

before=$(tasks)
deploy one -c web.yml -c agent.yml
prints "$before" tasks

deploy two -c web.yml --prune
retry prints 'shop_web 2/2' replicas
retry prints two get
timeout 300 docker service rollback --quiet shop_web
retry prints one get

timeout 300 docker stack rm --detach=false shop
for kind in service secret config network container; do
  retry prints '' docker $kind ls -q -f label=com.docker.stack.namespace=shop
done
