# The proxies of the client's configuration become variables of the containers, unless the service sets them.
# Source: docker/compose, getCreateConfigs in pkg/compose/create.go.
. "$COMPAT_DIR/compose.sh"
services <<'X'
  web: {<<: *idle, environment: {NO_PROXY: own}}
X
mkdir config
cp -a ~/.docker/cli-plugins config 2>/dev/null
echo '{"proxies": {"default": {"httpProxy": "http://proxy.example:3128", "noProxy": "localhost"}}}' >config/config.json
export DOCKER_CONFIG=$PWD/config
compose up -d
docker compose exec -T web env | grep -i proxy | LC_ALL=C sort
docker compose run --rm -T web env | grep -i proxy | LC_ALL=C sort
