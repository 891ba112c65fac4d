# A project's network comes from the same pools as other networks, and is removed by `down`.
# Source: https://docs.docker.com/compose/how-tos/networking/
reset_daemon
cat >compose.yaml <<'EOF'
services:
  db: { image: busybox, command: sleep 300, init: true }
  web: { image: busybox, command: sleep 300, init: true, depends_on: [db] }
networks:
  unused:
EOF
quiet docker network create before
docker compose up -d 2>&1 | grep -o 'Network .* Created' | tr -s ' ' | uniq
quiet docker network create after
subnets before app_default after
addresses app-db-1 app-web-1
docker inspect -f '{{json .NetworkSettings.Networks.app_default.Aliases}}' app-web-1
docker network inspect -f '{{.Driver}} {{.Scope}} {{.Attachable}} {{index .Labels "com.docker.compose.project"}} {{index .Labels "com.docker.compose.network"}}' app_default
docker compose down -t 0 2>&1 | grep -o 'Network .* Removed' | tr -s ' ' | uniq
docker network ls --filter type=custom --format '{{.Name}}'
