# A base image that only a build has fetched gets no tag, and follows the registry. A pulled image takes precedence.
# Source: moby's builder/builder-next/adapters/containerimage/pull.go.
. "$COMPAT_DIR/dockerfile.sh"

start_registry
base=$REGISTRY/base:stable
rebuild() {
  printf 'FROM %s\nWORKDIR /app\n' "$base" | try_build -t result "${@:2}"
  echo "$1: $(docker image inspect -f '{{.Config.Labels.text}}' result), tags: $(docker images -q "$base" | wc -l)"
}
quiet registry seed base:stable one
rebuild first

quiet docker rmi result
quiet registry_requests
rebuild unchanged
echo "downloads: $(registry_requests | grep -c '^GET .*/blobs/')"

quiet registry seed base:stable two
rebuild moved
quiet docker pull "$base"
quiet registry seed base:stable three
rebuild pulled
rebuild 'with --pull' --pull
rebuild 'after --pull'
