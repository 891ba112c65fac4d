# Every command that takes an archive detects gzip, bzip2, xz and zstd, and accepts an empty archive.
# Source: moby's pkg/archive/archive_test.go and integration-cli/docker_cli_import_test.go.
printf 'FROM scratch\nCOPY file /\n' >Dockerfile
quiet docker create --name target busybox true
for tool in gzip bzip2 xz zstd; do
  echo $tool >file
  tar c Dockerfile file | $tool >archive
  quiet docker cp - target:/tmp <archive
  docker cp target:/tmp/file - | tar xO
  quiet docker import archive $tool
  [ "$(docker inspect -f '{{index .RootFS.Layers 0}}' $tool)  -" = "sha256:$($tool -d <archive | sha256sum)" ] || echo 'wrong layer'
  docker save $tool | $tool | docker load -q
  [ $tool = zstd ] || quiet docker build -q -t built-$tool - <archive
done

echo '# empty'
status docker cp - target:/tmp </dev/null
status docker import - empty </dev/null
status docker create --pull never empty true
echo '# not an archive'
seq 1000 | status docker cp - target:/tmp
seq 1000 | status docker import - invalid
seq 1000 | status docker load
docker images -q invalid
