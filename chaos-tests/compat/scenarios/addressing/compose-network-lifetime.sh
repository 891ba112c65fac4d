# A project's network outlives its containers. Once it is unused it can be pruned, and `up` creates it again.
# Source: https://docs.docker.com/reference/cli/docker/network/prune/
echo 'services: { web: { image: busybox, command: sleep 300, init: true } }' >compose.yaml
networks() { echo networks: $(docker network ls --filter type=custom --format '{{.Name}}'); }
quiet docker compose run --rm web true
networks
quiet docker compose up -d
fails_with 'has active endpoints' docker network rm app_default
quiet docker compose rm -fs
networks
docker network prune -f
quiet docker compose up -d
networks
