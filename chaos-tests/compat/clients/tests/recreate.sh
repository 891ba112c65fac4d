# Copies of a project's containers stay replicas. The requests are those of Watchtower (pkg/container/client.go and
# container_target.go) and of Portainer (api/docker/container.go).
web_image
cat >compose.yml <<'END'
name: shop
services:
  web:
    image: web
    scale: 2
    restart: unless-stopped
    environment: {TEXT: hello}
    x-orca-routes: [{host: shop.test, target: 80, tls: "off"}]
    volumes: ["data:/data", /scratch]
    secrets: [token]
    configs: [settings]
volumes: {data: {}}
secrets: {token: {environment: TOKEN}}
configs: {settings: {content: def}}
END
export TOKEN=abc
"$ORCA" up -d

# save NUMBER [CONTAINER]: stores the request that creates a copy of a replica.
save() {
  docker inspect "${2:-shop-web-$1}" |
    jq '.[0] | .Config + {HostConfig, NetworkingConfig: {EndpointsConfig: .NetworkSettings.Networks}}' >"$1.json"
}

# copy NUMBER NAME: creates the copy and prints its ID.
copy() {
  curl -sf --unix-socket "${DOCKER_HOST#unix://}" -H Content-Type:application/json -d "@$1.json" \
    "http://docker/v1.44/containers/create?name=$2" | jq -er .Id
}

is_complete() {
  retry prints abcdef docker exec "shop-web-$1" cat /run/secrets/token /settings
  retry prints hello lan curl -sf -m 5 -H 'Host: shop.test' 10.98.0.1
}

docker exec shop-web-1 touch /scratch/first

# Watchtower removes all outdated containers first.
old_image=$(docker inspect -f '{{.Image}}' shop-web-1)
program_image web "$CLIENTS_DIR/images/web" "$PWD/compose.yml"
for number in 1 2; do
  save $number
  docker kill -s TERM shop-web-$number
  docker rm -f shop-web-$number
done

copy 2 /shop-web-2
docker network disconnect -f shop_default shop-web-2
docker network connect --alias web shop_default shop-web-2
has_state shop-web-2 '{{.State.Status}}' created
docker start shop-web-2
is_complete 2

# Its newer versions name the copy afterwards.
docker rename "$(copy 1 '')" shop-web-1
docker start shop-web-1
is_complete 1
docker rmi "$old_image"

# Portainer keeps the original until the copy runs, and may go back to it.
for outcome in rollback success; do
  save 1
  docker stop shop-web-1
  docker rename shop-web-1 old
  docker network disconnect -f shop_default old
  docker start "$(copy 1 /shop-web-1)"
  rejects 'already runs the same program' docker start old

  if [ $outcome = rollback ]; then
    docker rm -f shop-web-1
    docker rename old shop-web-1
    docker network connect --alias web shop_default shop-web-1
    docker start shop-web-1
  else
    docker rm old
  fi
  is_complete 1
  docker exec shop-web-1 test -e /scratch/first
done

# An original that a tool has left behind stays stopped at boot.
save 2
docker update --restart always shop-web-2
docker stop shop-web-2
docker rename shop-web-2 old
docker start "$(copy 2 shop-web-2)"
started=$(docker inspect -f '{{.State.StartedAt}}' old)

# The copies outlast a reboot and an unchanged `up`, and pass their anonymous volumes on.
ids=$(docker ps -aq -f name=shop-web)
docker exec shop-web-1 touch /scratch/kept
reboot_host
is_complete 1
is_complete 2
has_state old '{{.State.Status}} {{.State.StartedAt}}{{.State.Error}}' "exited $started"
docker rm old
"$ORCA" up -d
prints "$ids" docker ps -aq
"$ORCA" up -d --force-recreate
docker exec shop-web-1 test -e /scratch/kept
has_state shop-web-1 '{{range .HostConfig.Mounts}}{{.Target}}{{end}}' /scratch

# After an abandoned recreate, `up` keeps the data of each replica.
for number in 1 2; do
  docker exec shop-web-$number sh -c "echo $number >/scratch/row"
done
rows() {
  for id in $(docker ps -aq); do docker exec "$id" cat /scratch/row; done | sort | xargs
}
for outcome in renamed-back running rebooted; do
  name=$(docker ps --format '{{.Names}}' | sort | sed -n 1p)
  save abandoned "$name"
  docker stop "$name"
  docker rename "$name" old
  docker rm "$(copy abandoned "$name")"
  case $outcome in
    renamed-back) docker rename old "$name" ;;
    running) docker start old ;;
    rebooted) reboot_host ;;
  esac
  "$ORCA" up -d
  retry prints '1 2' rows
done
"$ORCA" up -d --force-recreate
prints '1 2' rows

# After `down`, the labels give no access to the secret.
"$ORCA" down
prints '' docker ps -aq
docker network create shop_default
jq 'del(.NetworkingConfig)' 1.json >late.json
docker start "$(copy late shop-web-1)"
docker exec shop-web-1 test ! -e /run/secrets/token

# Keys that refer to other services, or that Docker's format cannot express, mean the same in a copy.
cat >compose.yml <<'END'
name: keys
services:
  owner: {image: web, ipc: shareable, volumes: [/shared]}
  sharer:
    image: web
    entrypoint: [sleep, "999"]
    network_mode: service:owner
    pid: service:owner
    ipc: service:owner
    volumes_from: ["owner:ro"]
  linked:
    image: web
    links: ["owner:other"]
    ports: ["8099:80"]
    devices: ["/dev/zero:/dev/other"]
    healthcheck: {test: "true", interval: 1h}
    networks: {default: {aliases: [extra]}}
    deploy: {restart_policy: {condition: on-failure, max_attempts: 3}}
END
"$ORCA" up -d
docker exec keys-owner-1 touch /shared/row

settings='[.Healthcheck, (.NetworkingConfig.EndpointsConfig[] | .Links, (.Aliases | sort)),
  (.HostConfig | .NetworkMode, .PidMode, .IpcMode, .VolumesFrom, .PortBindings, .Devices, .RestartPolicy)]'
for name in keys-sharer-1 keys-linked-1; do
  save before $name
  docker rm -f $name
  jq 'del(.Hostname)' before.json >request.json
  docker start "$(copy request $name)"
  save after $name
  prints "$(jq -cS "$settings" before.json)" jq -cS "$settings" after.json
done
docker exec keys-sharer-1 test -e /shared/row
has_state keys-sharer-1 '{{.HostConfig.NetworkMode}}' "container:$(docker inspect -f '{{.Id}}' keys-owner-1)"
