# After a reboot, `always` containers start, and `unless-stopped` containers start unless a user had stopped them.
# Source: TestDaemonRestartKillContainers in moby's integration/container.
run() { quiet docker run -d --name "$1" --network none --restart "$2" busybox sleep 300; }
run always-stopped always
run unless-stopped unless-stopped
run unless-running unless-stopped
run no-policy no
quiet docker stop -t 0 always-stopped unless-stopped
reboot_host
for name in always-stopped unless-running; do retry has_state $name '{{.State.Status}}' running; done
docker ps -a --format '{{.Names}} {{.State}}'
