# Services can publish the same port on different addresses of the host.
# Source: containerd/nerdctl#4786.
. "$COMPAT_DIR/compose.sh"
services <<'X'
  one: {<<: *idle, ports: ['127.0.0.2:80:80', '10.98.0.1:80:80']}
  two: {<<: *idle, ports: ['127.0.0.3:80:80']}
X
compose up -d
serve app-one-1
serve app-two-1
for address in 127.0.0.2 10.98.0.1 127.0.0.3; do ask host $address | sed 's/ saw.*//'; done
docker port app-one-1 | sort
