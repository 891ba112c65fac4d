# `docker build`, `docker buildx bake` and `docker compose build` work with BuildKit's protocol and with the classic one.
start_registry
mkdir context extra
echo hello >context/greeting
echo world >extra/name
echo hunter2 >token
cat >context/Dockerfile <<'EOF'
FROM busybox AS plain
ARG WORD
COPY greeting /
RUN echo $(cat greeting) $WORD >result
CMD ["cat", "result"]

FROM plain AS secret
COPY --from=extra name /
RUN --mount=type=secret,id=token echo $(cat name /run/secrets/token) >result

FROM plain AS ssh
RUN --mount=type=ssh test -S "$SSH_AUTH_SOCK"

FROM plain AS broken
RUN echo reason $((6 * 7)) && false

FROM scratch AS files
COPY --from=plain result /
EOF

for buildkit in 0 1; do
  export DOCKER_BUILDKIT=$buildkit
  docker build --target plain --build-arg WORD=$buildkit --iidfile id context
  prints "hello $buildkit" docker run --rm "$(cat id)"
  rejects 'reason 42' docker build --target broken context
  echo "services: {plain: {build: {context: context, target: plain, args: [WORD=compose$buildkit]}}}" >compose.yml
  docker compose build
  prints "hello compose$buildkit" docker run --rm app-plain
done

docker build --target secret --secret id=token,src=token --build-context extra=extra -t secret context
prints 'world hunter2' docker run --rm secret
ssh-keygen -q -t ed25519 -N '' -f key
docker build --target ssh --ssh default=key context
docker build --target files --output out context
prints hello cat out/result
docker build --target plain --push -t 127.0.0.1:5000/pushed context
docker rmi 127.0.0.1:5000/pushed
prints hello docker run --rm 127.0.0.1:5000/pushed

cat >bake.hcl <<'EOF'
target "default" {
  matrix  = { word = ["one", "two"] }
  name    = word
  context = "context"
  target  = "plain"
  args    = { WORD = word }
  tags    = ["baked:${word}"]
}
EOF
docker buildx bake -f bake.hcl
prints 'hello one' docker run --rm baked:one
prints 'hello two' docker run --rm baked:two
