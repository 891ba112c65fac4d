# `pull` skips what it need not pull, and reports which images must be built instead.
# Source: docker/compose, TestComposePull in pkg/e2e.
. "$COMPAT_DIR/compose.sh"
echo 'FROM busybox' >Dockerfile
quiet docker tag busybox local:1
services <<'X'
  unnamed: {build: .}
  present: {image: "local:1", pull_policy: missing}
  built: {build: ., image: "127.0.0.1:9/built"}
X
lines='[^ ]+ Skipped.*[a-z]|Image [^ ]+ Pulling|must be built from source'
says "$lines" pull --ignore-buildable
says "$lines" pull built
says "$lines" pull --ignore-pull-failures built
services <<<'  web: {image: "127.0.0.1:1/missing"}'
says 'Image [^ ]+ Pulling' create --quiet-pull
