# `inspect` lists a tmpfs in Mounts only if it was given in the long syntax.
# Source: moby daemon/volumes.go (registerMountPoints).
. "$COMPAT_DIR/compose.sh"
services <<<'  a: {<<: *idle, tmpfs: /short, volumes: [{type: tmpfs, target: /long}]}'
compose create
quiet docker create --name plain --tmpfs /short --mount type=tmpfs,dst=/long,tmpfs-size=1m,ro busybox
docker inspect -f '{{json .Mounts}} {{json .HostConfig.Mounts}} {{json .HostConfig.Tmpfs}}' app-a-1 plain
docker ps -a --format '{{.Names}} [{{.Mounts}}]' -f volume=/long | sort
