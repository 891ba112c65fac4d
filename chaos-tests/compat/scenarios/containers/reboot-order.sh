# After a reboot, a container starts after those whose namespaces it joins or that it links to.
# Source: `restore` in moby's daemon/daemon.go.
run() { quiet docker run -d --restart always --name "$@" busybox sleep 300; }
run owner --ipc shareable
run net --network container:owner
run link --link owner
run pid --network none --pid container:owner
run ipc --network none --ipc container:owner
reboot_host
# dockerd 26 waits only for links, so on a busy host it may try the others too early.
[ "$ENGINE" = orca ] || quiet docker start net pid ipc
for name in net pid ipc link; do retry has_state $name '{{.State.Status}}' running; done
for ns in net pid ipc; do
  [ "$(docker exec $ns readlink /proc/self/ns/$ns)" = "$(docker exec owner readlink /proc/self/ns/$ns)" ] && echo shares $ns
done
docker exec link grep -c owner /etc/hosts
