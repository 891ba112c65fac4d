# An `entrypoint` string is split into words as a shell would split it, and `$$` is a dollar sign.
# Source: containers/podman-compose#115.
. "$COMPAT_DIR/compose.sh"
services <<'X'
  renew:
    image: busybox
    entrypoint: "/bin/sh -c 'trap \"exit 7\" TERM; while :; do echo renewed; sleep 12h & wait $${!}; done;'"
X
compose up -d
retry sh -c 'docker logs app-renew-1 | grep renewed'
docker inspect -f '{{json .Config.Entrypoint}} {{len .Args}}' app-renew-1 | sed 's/\\u0026/\&/'
compose stop
docker inspect -f '{{.State.ExitCode}}' app-renew-1
