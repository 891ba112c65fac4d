# Flags that do not change the image never end a build, and unset variables may leave their values empty.
# Source: src/context.ts of docker/build-push-action, GitLab's Docker template, and tests/build.go of buildx.
echo hello >file
printf 'FROM scratch\nCOPY file /\n' >Dockerfile

echo ignored
status docker build --compress --rm=false --force-rm --squash --security-opt label=disable --builder default \
  --provenance=false --sbom=false --annotation a=b -t ignored .
status docker buildx --builder default build -D --attest type=provenance,disabled=true --call build \
  --cache-from type=gha,scope=a --cache-to type=gha,mode=max --cache-to type=inline --memory-swap -1 .
echo empty
status docker build --target '' --cache-from '' --cache-to '' --output '' --allow '' --secret '' \
  --builder '' --network '' --iidfile '' --metadata-file '' --annotation '' --file '' .
status docker build --secret id=optional,env=UNSET --cache-from 127.0.0.1:1/a,127.0.0.1:1/b --no-cache .

echo results
quiet docker buildx build -o 'type=docker,"name=one:1,two:1",compression=gzip' --iidfile id --metadata-file metadata .
docker inspect -f '{{.Id}}' one:1 two:1 | grep -cxF "$(cat id)"
grep -o -e '"containerimage.digest"' -e '"image.name": "[^"]*"' metadata | sort
docker build --iidfile id --target missing . || ls id || echo 'no stale ID'
quiet docker build -o type=local,dest=out,platform-split=false .
cat out/file

echo invalid
for flag in --output=type=local --output=dest=x,a=b --annotation=a --annotation=x:a=b --cache-to=ref=a; do
  docker build $flag -t invalid . || echo "$flag fails"
done
docker images -q invalid

echo compose
echo 'services: {a: {build: {context: ., cache_from: [type=gha], cache_to: ["type=gha,mode=max"]}}}' >compose.yml
status docker compose build --builder default --provenance=false --compress --parallel
