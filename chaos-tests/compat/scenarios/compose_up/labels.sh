# Containers, networks and volumes have Compose's labels, with the same hashes.
# Source: docker/compose, TestLocalComposeUp in pkg/e2e.
. "$COMPAT_DIR/compose.sh"
services <<'X'
  db: *idle
  web: {<<: *idle, labels: {mine: "1"}, volumes: ["data:/data"], depends_on: [db]}
volumes: {data: {labels: {a: b}}}
X
touch my.env
show='{{range $k, $v := LABELS}}{{$k}}={{$v}}{{println}}{{end}}'
tidy() { grep . | sed -E 's/(version)=.*/\1=set/; s/(config-hash=.{12}).*/\1/'; }
compose --env-file my.env up -d
docker inspect -f "${show/LABELS/.Config.Labels}" app-web-1 | tidy
docker network inspect -f "${show/LABELS/.Labels}" app_default | tidy
docker volume inspect -f "${show/LABELS/.Labels}" app_data | tidy
compose up -d --force-recreate --scale web=2 web
for n in 1 2; do docker inspect -f "${show/LABELS/.Config.Labels}" app-web-$n | grep -e replace -e number; done
