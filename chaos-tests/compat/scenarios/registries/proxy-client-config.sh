# The proxies in the client's config.json reach containers and build steps, but not images.
# Source: docker/cli, ConfigFile.ParseProxyConfig.
mkdir config
cp -a "${DOCKER_CONFIG:-/nonexistent}/cli-plugins" config
echo '{"proxies": {"default": {"httpsProxy": "http://proxy.corp:3128", "noProxy": "*.corp"}}}' >config/config.json
DOCKER_CONFIG=$PWD/config docker run --rm --network none -e no_proxy=own busybox sh -c 'env | grep -i _proxy | sort'

printf 'FROM busybox\nRUN env | grep -i _proxy | sort >/seen\n' | DOCKER_CONFIG=$PWD/config build_image built
docker run --rm --network none built sh -c 'cat /seen; env | grep -ci _proxy'
