# `mac_address` applies to the network with the highest priority.
# Source: docker/compose#9076.
. "$COMPAT_DIR/compose.sh"
services <<'X'
  a: {<<: *idle, mac_address: "00:bb:bb:bb:bb:bb", networks: {back: {priority: 100}, front: {priority: $P}}}
networks: {front: {}, back: {}}
X
sed -i 's/\$P/1000/' compose.yaml
show() { docker inspect -f '{{range $n, $v := .NetworkSettings.Networks}}{{$n}} {{println .MacAddress}}{{end}}' app-a-1 | grep bb:bb; }
compose up -d; show; sed -i s/1000/1/ compose.yaml; compose up -d; show
