# Separately built platforms are merged into one image, which is then inspected and promoted.
# Source: "Distribute build across multiple runners" in Docker's manual, and tests/imagetools.go of buildx.
start_registry
echo hello >file
printf 'FROM scratch\nCOPY file /\nLABEL a=b\n' >Dockerfile
tools() { docker buildx imagetools "$@"; }
digest() { tools inspect --format '{{json .Manifest.Digest}}' "$1" | tr -d '"'; }
platforms() { tools inspect "$1" | awk '$1 == "Platform:" { print $2 }' | xargs; }

for arch in amd64 arm64; do
  quiet docker buildx build --output=type=registry --platform linux/$arch -t $REGISTRY/part:$arch .
done
tools inspect --format '{{.Image.Architecture}} {{.Image.OS}} {{json .Image.Config.Labels.a}}' $REGISTRY/part:arm64 | xargs

tools create --dry-run -t $REGISTRY/app:1 $REGISTRY/part:{amd64,arm64,amd64} | grep -c '"architecture"'
status tools inspect $REGISTRY/app:1
quiet tools create -t $REGISTRY/app:1 $REGISTRY/part:amd64
platforms $REGISTRY/app:1
quiet tools create --append -t $REGISTRY/app:1 "$REGISTRY/part@$(digest $REGISTRY/part:arm64)"
tools inspect $REGISTRY/app:1 | grep -v MediaType
tools inspect --format '{{range $name, $_ := .Image}}{{println $name}}{{end}}' $REGISTRY/app:1 | xargs

quiet tools create -t $REGISTRY/prod:1 -t $REGISTRY/prod:latest $REGISTRY/app:1
[ "sha256:$(tools inspect --raw $REGISTRY/prod | sha256sum)" = "$(digest $REGISTRY/app:1)  -" ] && echo same index
quiet tools create --prefer-index=false -t $REGISTRY/prod:single $REGISTRY/part:amd64
[ "$(digest $REGISTRY/prod:single)" = "$(digest $REGISTRY/part:amd64)" ] && echo same manifest
status docker pull $REGISTRY/prod:1
status tools create $REGISTRY/app:1
