# buildx's contexts, outputs, caches and other commands.
start_registry
mkdir -p context/dir/ignored extra www
echo hello >context/dir/greeting
ln context/dir/greeting context/dir.link
ln -s /etc/passwd context/symlink
mkfifo context/fifo
touch context/dir/ignored/{a,kept} context/é
head -c 5M /dev/urandom >context/large
(cd context/dir && seq 500 | split -l 1)
printf '/dir/ignored\n!dir/ignored/kept\né\n' >context/.dockerignore
cat >context/Dockerfile <<'EOF'
FROM scratch AS files
COPY . /

FROM busybox
COPY dir/greeting /
RUN cat /proc/sys/kernel/random/uuid >unique
CMD ["cat", "greeting"]
EOF

# output ARGUMENT...: builds an image and runs it.
output() { docker run --rm "$(docker build -q "$@")"; }

# Outputs
docker build --target files -o out -o type=tar,dest=files.tar context
cmp context/large out/large
prints 'hello /etc/passwd kept' echo "$(cat out/dir.link) $(readlink out/symlink) $(ls out/dir/ignored)"
test ! -e out/é
prints 1 tar -xOf files.tar dir/xaa
docker build -o links - <<<$'FROM busybox\nRUN echo a >z && ln z a'
test links/a -ef links/z
docker build -t archived -o type=docker,dest=image.tar -o type=oci,tar=false,dest=layout context
docker load -i image.tar
prints hello docker run --rm archived
docker build --target files --platform linux/amd64,linux/arm64 -o platforms context
prints hello cat platforms/linux_arm64/dir/greeting

# A rebuild takes unchanged files from the cache, but not those whose time says nothing.
mkdir cached
printf 'FROM busybox\nCOPY kept edited dated /\nCMD ["cat", "kept", "edited", "dated"]\n' >cached/Dockerfile
printf kept >cached/kept
for version in 1 2; do
  printf %s "$version" | tee cached/edited >cached/dated
  touch -d @1 cached/dated
  sleep 0.2
  prints "kept$version$version" output cached
done

# Contexts
tar -czf www/context.tgz -C context .
printf 'FROM busybox\nADD http://127.0.0.1:8000/word /\nCMD ["cat", "word"]\n' >www/Dockerfile
echo remote >www/word
cp -r out repository
(cd repository && git init -q && git add . && git -c user.name=a -c user.email=a@example.com commit -qm first)
python3 -m http.server -b 127.0.0.1 -d www 8000 >/dev/null 2>&1 &
git daemon --listen=127.0.0.1 --export-all --base-path=. &
retry curl -f http://127.0.0.1:8000/word
retry git ls-remote git://127.0.0.1/repository
for buildkit in 0 1; do
  export DOCKER_BUILDKIT=$buildkit
  prints hello output - <www/context.tgz
  prints remote output - <www/Dockerfile
  prints hello output http://127.0.0.1:8000/context.tgz
  prints remote output http://127.0.0.1:8000/Dockerfile
  prints hello output git://127.0.0.1/repository
done
prints remote output -f http://127.0.0.1:8000/Dockerfile extra
prints hello output --build-context base=oci-layout://layout:latest - <<<'FROM base'
prints hello output --build-context base=docker-image://archived - <<<'FROM base'
cat >compose.yml <<'EOF'
services:
  base: {build: context}
  child: {build: {context: context, dockerfile_inline: FROM base, additional_contexts: {base: "service:base"}}}
EOF
docker compose build --no-cache child
prints hello docker run --rm app-child

# Options and failures
docker build --add-host host=host-gateway --ulimit nofile=99 - <<'EOF'
FROM busybox
RUN --mount=type=secret,id=optional --mount=type=ssh grep '^172.*host$' /etc/hosts && test $(ulimit -n) = 99
EOF
ssh-keygen -q -t ed25519 -N '' -f key
program_image ssh-add "$(command -v ssh-add)"
docker build --ssh default=key - <<<$'FROM ssh-add\nRUN --mount=type=ssh ssh-add -l | grep ED25519'
rejects 'secret a: not found' docker build --secret id=b,src=key - <<<$'FROM busybox\nRUN --mount=type=secret,id=a,required true'
rejects 'no such file' docker build extra
echo 'FROM busybox' >extra/Dockerfile
printf 'package docker\ndecision := {"allow": false}\n' >extra/Dockerfile.rego
rejects 'source policy is not supported' docker build extra
rejects '>>> FROM busybox as a' docker build --check - <<<'FROM busybox as a'
docker build --check context
docker build - <<<$'FROM busybox\nRUN sleep 86399' &
retry pgrep -fx 'sleep 86399'
pkill -KILL -P $!
retry prints '' sh -c "pgrep -fx 'sleep 86399' || true"

# Caches
id=$(docker build -q --cache-to type=local,dest=cache --cache-to 127.0.0.1:5000/cache context)
for cache in type=local,src=cache 127.0.0.1:5000/cache; do
  docker buildx du --verbose | grep uuid
  docker buildx prune -f
  prints '' docker buildx du --format '{{.ID}}'
  prints "$id" docker build -q --cache-from $cache --cache-to type=local,dest=cache context
done
rejects 'invalid filter' docker buildx prune -f --filter shared=true
docker buildx ls | grep running
docker buildx inspect | grep linux/
