# Docker's CLI sets Orca's own features with labels, and draws true conclusions about them.
# Source: docker/cli, cli/command/service/progress.
web_image
docker swarm init --advertise-addr 10.98.0.1

create() { timeout 300 docker service create --no-resolve-image --update-monitor 1s --name "$@"; }
update() { timeout 300 docker service update --no-resolve-image "$@"; }
shows() { docker service ps --no-trunc --format '{{.Name}} {{.CurrentState}} {{.Error}}' "$1" | grep -E "$2"; }
state() { docker service inspect -f '{{.UpdateStatus.State}}' "$1"; }
replicas() { docker service ls -f "name=$1" --format '{{.Replicas}}'; }
get() { curl -sf --noproxy '*' -m 5 -H "Host: $1" http://10.98.0.1; }
# The CLI prints a line five times a second, so ten lines outlast the monitor period.
keeps_printing() { retry awk "/$1/ { count++ } END { exit count < 10 }" progress; }

# Routes follow their labels.
create web -e TEXT=one -l io.orca.route=host=a.test,target=80,tls=off -l io.orca.route.b=host=b.test,target=80,tls=off web
retry prints one get b.test
update -d --label-rm io.orca.route.b web
retry rejects '' get b.test
rejects 'invalid label io.orca.routes' update --label-add io.orca.routes=c.test:80 web
rejects 'invalid label io.orca.route' "$ORCA" service update --route-rm a.test web
docker create -l io.orca.route=c.test:80 web 2>&1 | grep 'has no effect'

# The client waits for a blue-green release and for a canary.
for weight in 0 50; do
  : >progress
  update --label-add io.orca.canary=weight=$weight,promote=manual --env-add TEXT=$weight web >progress &
  keeps_printing 'canary waiting for promotion'
  shows web 'web\.1 Starting.*canary waiting'
  prints 1/1 replicas web
  "$ORCA" service promote web
  wait $!
  retry prints completed state web
  retry prints $weight get a.test
done

# A canary without traffic pauses the update, and one that crashes is rolled back.
rejects 'too little traffic' update --label-add io.orca.canary=duration=1s --env-add TEXT=quiet web
timeout 300 docker service rollback web
retry prints rollback_completed state web
update --entrypoint false web | grep -E 'rollback|rolling back'
retry prints 50 get a.test

# A schedule does not make the client wait for a run.
create nightly -l 'io.orca.schedule=0 3 29 2 *' busybox echo saved
update --label-add io.orca.schedule.timezone=Asia/Tokyo nightly
docker service inspect nightly | grep -i '"timezone": "Asia/Tokyo"'
"$ORCA" service run nightly | grep saved

# A crash loop is shown, and does not converge.
create crash --update-monitor 30s busybox sh -c 'sleep 1; exit 3' >progress &
keeps_printing 'non-zero exit'
retry shows crash 'Starting.*non-zero exit \(3\)'
docker service rm crash
if wait $!; then false; fi

# The example for Docker's CLI is accepted, with its three features.
docker tag web orca/demo
docker stack deploy -d --resolve-image never -c "$COMPAT_DIR/../../examples/web/docker-stack.yml" shop
"$ORCA" route ls | grep shop.localhost
docker service inspect shop_web | grep '"Weight": 25'
prints completed state shop_backup
timeout 300 docker stack rm --detach=false shop

# A task shows the dependency that it waits for.
cat >app.yml <<'EOF'
services:
  db:
    image: web
    healthcheck: {test: test -e /ready, interval: 1s, start_period: 10m, start_interval: 200ms}
  app:
    image: web
    x-orca-singleton: true
    volumes: ["data:/data"]
    depends_on: {db: {condition: service_healthy}}
    deploy: {update_config: {monitor: 1s}}
volumes:
  data:
EOF
"$ORCA" stack deploy -d -c app.yml app
retry shows app_app 'waiting for.*db'
make_ready() { docker exec "$(docker ps -q -f name=app_db)" touch /ready; }
retry make_ready
retry prints 1/1 replicas app_app

# When the client returns, the successor of a singleton with a volume runs.
update --env-add TEXT=new app_app
prints new docker exec "$(docker ps -q -f name=app_app)" sh -c 'echo $TEXT'

# A paused update is an error, although the old revision heals. So is an update without progress.
create plain web
rejects 'update paused' update --entrypoint /missing plain
retry prints 1/1 replicas plain
prints paused state plain
"$ORCA" service create -q --name stuck --update-monitor 1s --update-progress-deadline 2s web
rejects 'update paused' update --constraint-add node.labels.absent==true stuck
timeout 300 docker stack rm --detach=false app
