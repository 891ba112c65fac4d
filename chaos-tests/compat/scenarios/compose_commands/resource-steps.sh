# Networks and volumes are reported before and after each step.
# Source: docker/compose, TestNetworks and TestLocalComposeVolume in pkg/e2e.
. "$COMPAT_DIR/compose.sh"
services <<'X'
  web: {<<: *idle, volumes: ["data:/data"]}
volumes: {data: {}}
X
says '(Network|Volume) [a-z_]+ [A-Za-z]+' up -d
says '(Network|Volume) [a-z_]+ [A-Za-z]+' down -v
