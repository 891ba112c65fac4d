# The commands of Docker's GitHub actions, with Orca's CLI. dockerd 26 needs a BuildKit container for most of them.
start_registry
image=127.0.0.1:5000/app
buildx() { "$ORCA" buildx "$@"; }
echo hello >file
printf 'FROM scratch\nCOPY file /\n' >Dockerfile

buildx create --name ci --driver docker-container --use
buildx inspect --bootstrap --builder ci
for arch in amd64 arm64; do
  buildx build --builder ci --platform linux/$arch --attest type=provenance,mode=max --annotation manifest:a=$arch \
    --cache-from type=gha --cache-to type=gha,mode=max --metadata-file $arch.json \
    --output type=image,name=$image,push-by-digest=true,name-canonical=true,push=true . 2>log
  prints 1 grep -c 'cache type gha' log
  sources+=("$image@$(grep -oP '"containerimage.digest": "\K[^"]+' $arch.json)")
done
rejects 404 curl -fsS -H 'Accept: application/vnd.oci.image.manifest.v1+json' http://127.0.0.1:5000/v2/app/manifests/latest
buildx imagetools inspect --raw "${sources[1]}" | grep '"a":"arm64"'
buildx imagetools create -t $image:1 --annotation index:b=c "${sources[@]}"
prints '2 c' docker buildx imagetools inspect --format '{{len .Manifest.Manifests}} {{.Manifest.Annotations.b}}' $image:1

# Several outputs of one build.
buildx build --platform linux/amd64,linux/arm64 --annotation index:b=d -t $image:2 --push --load \
  -o type=local,dest=out,platform-split=false -o type=oci,tar=false,dest=layout .
prints hello cat out/file
grep -r '"b":"d"' layout/blobs
prints d buildx imagetools inspect --format '{{.Manifest.Annotations.b}}' $image:2

# Space limits that are already met remove nothing.
docker buildx prune -f --min-free-space 1
buildx prune -f --max-used-space 1gb
buildx du --verbose | grep COPY
buildx prune -f --min-free-space 1000tb
prints '' buildx du --format '{{.ID}}'
