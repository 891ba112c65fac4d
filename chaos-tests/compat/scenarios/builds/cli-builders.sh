# Scripts create, select and remove builders, and parse what these commands print.
# Source: docker/setup-buildx-action, Kamal's builder commands, and the docker-buildx target of Kubebuilder's Makefile.
field() { awk -v key="$1:" '$1 == key { print $2; exit }'; }

docker buildx version | grep -cE '^\S+ v[0-9]+\.[0-9]+\.[0-9]+'
mentions 'no builder' docker buildx inspect ci
docker buildx create --name ci --driver docker-container --driver-opt network=host --buildkitd-flags --debug --use
docker buildx inspect | field Name
mentions 'existing instance' docker buildx create --name ci
docker buildx ls | grep -o '^ci\*'
status docker buildx use default
docker buildx inspect --bootstrap | field Status
BUILDX_BUILDER=ci docker buildx inspect | field Name
status docker buildx use missing
status docker buildx stop ci
status docker buildx rm -f --keep-state ci "$(docker buildx create --use)"
docker buildx ls --format '{{.Name}}' | sort -u
status docker buildx rm default

echo cache
quiet docker buildx prune -af
echo hello >file
build_image cached <<<$'FROM scratch\nCOPY file /'
quiet docker rmi cached
quiet docker builder prune -f --filter unused-for=24h --verbose
quiet docker buildx prune -f --all=false --reserved-space 1gb
docker buildx du --filter type=regular --format '{{.Type}} {{.Reclaimable}}' | sort -u
