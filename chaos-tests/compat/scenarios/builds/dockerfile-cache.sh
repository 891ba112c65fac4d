# What invalidates a cached step, and local images as a cache.
# Source: BuildKit's testCopyWildcardCache and testWildcardRenameCache; moby's TestBuildCacheFrom and issue 39003.
. "$COMPAT_DIR/dockerfile.sh"

add_files used1 other
rebuild() {
  local before=${layers:-}
  printf 'FROM busybox\nCOPY used* /\nRUN --network=none cat /proc/sys/kernel/random/uuid >/id\n' |
    try_build -t cached --build-arg BUILDKIT_INLINE_CACHE=1 "${@:2}"
  layers=$(docker image inspect -f '{{.RootFS.Layers}}' cached)
  if [ "$layers" = "$before" ]; then echo "$1: cached"; else echo "$1: built"; fi
}
rebuild first
touch -d 2001-01-01 context/used1
echo changed >context/other
rebuild 'time, other file and proxy' --build-arg HTTP_PROXY=http://proxy
mv context/used{1,2}
rebuild renamed
quiet docker builder prune -af
rebuild 'local image' --cache-from cached
