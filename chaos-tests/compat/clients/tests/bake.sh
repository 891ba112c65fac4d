# Bake files in HCL, JSON and Compose, as docker/bake-action and docker/metadata-action use them.
start_registry
echo hunter2 >token
cat >Dockerfile <<'EOF'
FROM busybox AS first
RUN --mount=type=secret,id=token cp /run/secrets/token /word
CMD ["cat", "word"]

FROM base AS app
ARG WORD
RUN echo $(cat word) $WORD >word

FROM scratch AS files
COPY --from=base word /
EOF
cat >docker-bake.hcl <<'EOF'
variable "WORD" { default = "unset" }
group "default" { targets = ["app", "files"] }
target "metadata" {}
target "base" {
  target = "first"
  secret = ["id=token,src=token"]
}
target "child" { contexts = { base = "target:base" } }
target "app" {
  inherits = ["child", "metadata"]
  target   = "app"
  args     = { WORD = WORD }
}
target "files" {
  inherits = ["child"]
  target   = "files"
  output   = ["out"]
}
EOF
cat >docker-bake.override.json <<'EOF'
{"target": {"metadata": {"tags": ["127.0.0.1:5000/app"], "labels": {"a": "b"}, "annotations": ["manifest:c=d"]}}}
EOF

WORD=one docker buildx bake --set '*.cache-from=type=gha' --set '*.cache-to=type=gha,mode=max'
prints 'hunter2 one' docker run --rm 127.0.0.1:5000/app
prints hunter2 cat out/word
WORD=two docker buildx bake --push --load --metadata-file metadata app
docker rmi 127.0.0.1:5000/app
prints 'hunter2 two' docker run --rm "127.0.0.1:5000/app@$(grep -oP '"containerimage.digest": "\K[^"]+' metadata | head -1)"

cat >services.yml <<'EOF'
services: {web: {image: web, build: {target: first, secrets: [token], x-bake: {tags: [extra]}}}}
secrets: {token: {file: token}}
EOF
docker buildx bake -f services.yml --load
prints hunter2 docker run --rm extra

docker buildx imagetools inspect --raw 127.0.0.1:5000/app | grep '"c":"d"'
docker buildx bake --provenance mode=max --sbom true app

# Orca's CLI runs the plugin on Orca's builder, whichever builder is selected.
docker buildx create --use --name container
"$ORCA" buildx create --name ci
WORD=three DOCKER_HOST=unix:///nonexistent "$ORCA" buildx bake --builder ci --load app
prints 'hunter2 three' docker run --rm 127.0.0.1:5000/app
rejects missing "$ORCA" buildx bake missing
