# A service may use the image that another service builds.
# Source: docker/compose, TestUpWithBuildDependencies in pkg/e2e.
. "$COMPAT_DIR/compose.sh"
echo 'FROM busybox' >Dockerfile
services <<'X'
  app: {<<: *idle, image: "127.0.0.1:9/shop", build: .}
  worker: {<<: *idle, image: "127.0.0.1:9/shop"}
X
compose up -d; states
docker image inspect -f '{{range $k, $v := .Config.Labels}}{{println $k}}{{end}}' 127.0.0.1:9/shop | grep -v builder
