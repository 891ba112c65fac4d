# Platforms are parsed, normalized and compared as in containerd.
# Source: containerd/platforms platforms_test.go and compare_test.go, moby's integration/image/import_test.go.
touch file
tar cf root.tar file
for platform in '' linux amd64 Linux/X86_64 aarch64 linux/arm64/v8 linux/arm armhf linux/armel linux/arm/6 i386 \
  linux/amd64/v3 nonsense linux/ linux/arm/v7/x; do
  id=$(docker import --platform "$platform" root.tar imported) || { echo "$platform: refused" && continue; }
  echo "$platform: $(docker image inspect "$id" | jq -c '.[0] | [.Os, .Architecture, .Variant // ""]')"
done
for platform in '' linux x86_64 linux/amd64/v2 arm64; do
  docker create --pull never --platform "$platform" busybox true >&2 && echo "$platform: created" || echo "$platform: refused"
done
for platform in linux amd64; do
  printf 'FROM scratch\nCOPY file /\n' | status docker build -q --platform "$platform" -t built -f - .
done

echo '# an image for another architecture can be saved and loaded'
quiet docker import --platform linux/arm64 root.tar foreign
quiet docker save -o foreign.tar foreign
quiet docker rmi foreign
docker load -qi foreign.tar
quiet docker image prune -f
