# After a reboot, a container starts after those whose namespaces it joins or that it links to.
# Source: `restore` in moby's daemon/daemon.go.
run() { quiet docker run -d --restart always --name "$@" busybox sleep 300; }
run owner --ipc shareable
run net --network container:owner
run link --link owner
reboot_host
for name in net link; do retry has_state $name '{{.State.Status}}' running; done
[ "$(docker exec net readlink /proc/self/ns/net)" = "$(docker exec owner readlink /proc/self/ns/net)" ] && echo shared
docker exec link grep -c owner /etc/hosts
