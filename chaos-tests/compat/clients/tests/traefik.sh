# Traefik routes by labels with its Docker and Swarm providers, and follows changes after the daemon has restarted.
web_image
docker swarm init --advertise-addr 10.98.0.1
docker network create -d overlay --attachable edge
cat >compose.yml <<EOF
services:
  traefik:
    image: busybox
    user: nobody
    x-orca-api-role: viewer
    volumes:
      - /var/run/docker.sock:/var/run/docker.sock:ro
      - $TOOLS/conda/bin/traefik:/bin/traefik:ro
      - /lib64/ld-linux-x86-64.so.2:/lib64/ld-linux-x86-64.so.2:ro
    command: >-
      traefik --entrypoints.web.address=:8000 --global.checknewversion=false --providers.docker.exposedbydefault=false
      --providers.swarm.exposedbydefault=false --providers.swarm.refreshseconds=1
    ports: ["8000:8000"]
    networks: [default, edge]
networks:
  edge: {external: true}
EOF
"$ORCA" up -d
trap '"$ORCA" compose logs --tail 10' EXIT
pid=$(docker inspect -f '{{.State.Pid}}' app-traefik-1)

get() { curl -s -m 5 -H "Host: $1" http://10.98.0.1:8000; }

# Traefik misses a container that starts between its list and its subscription to events, until the next event.
get_after_event() { docker run --rm --network none busybox true && get "$1"; }

# route NAME COMMAND...: creates a container or service with the command, and waits until Traefik routes to it.
route() {
  "${@:2}" -d --name "$1" -e "TEXT=$1" -l traefik.enable=true -l "traefik.http.routers.$1.rule=Host(\`$1\`)" \
    -l "traefik.http.services.$1.loadbalancer.server.port=80" web
  retry prints "$1" get_after_event "$1"
}

route container docker run --network app_default
route service docker service create --no-resolve-image --network edge
for signal in term kill; do
  stop_daemon $signal
  prints container get container
  prints service get service
  start_daemon
  route container-$signal docker run --network app_default
  route service-$signal docker service create --no-resolve-image --network edge
done

docker rm -f container
docker service rm service
retry prints '404 page not found' get container
retry prints '404 page not found' get service
has_state app-traefik-1 '{{.State.Pid}}' "$pid"
