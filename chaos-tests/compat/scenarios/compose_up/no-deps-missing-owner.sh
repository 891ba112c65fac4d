# `--no-deps` fails if the service whose namespace or volumes are shared has no container.
# Source: docker/compose, TestNoDepsNetworkMode and TestNoDepsVolumeFrom in pkg/e2e.
. "$COMPAT_DIR/compose.sh"
services <<'X'
  db: *idle
  net: {<<: *idle, network_mode: "service:db"}
  vol: {<<: *idle, volumes_from: [db]}
  pid: {<<: *idle, pid: "service:db"}
X
for service in net vol pid; do says 'cannot share .*missing' up -d --no-deps $service; done
compose up -d db
compose up -d --no-deps net pid; states
