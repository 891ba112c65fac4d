# A service can publish the same range of ports for TCP and UDP.
# Source: containerd/nerdctl#4027.
. "$COMPAT_DIR/compose.sh"
services <<'X'
  media: {<<: *idle, ports: ['10.98.0.1:32000-32020:32000-32020', '10.98.0.1:32000-32020:32000-32020/udp']}
X
compose up -d
docker port app-media-1 | wc -l
serve app-media-1 32020
ask lan 10.98.0.1 32020 tcp
ask lan 10.98.0.1 32020 udp
