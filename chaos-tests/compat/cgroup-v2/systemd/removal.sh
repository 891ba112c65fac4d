# A scope outlives the daemon. No scope or cgroup is left after `rm`, whatever the state of the container.
. "$COMPAT_DIR/scenarios/systemd/functions.bash"
for name in running paused killed; do box $name --network none; done
stop_daemon
start_daemon
for name in running paused killed; do systemctl is-active "$(scope_of $name | tee -a names)"; done

quiet docker pause paused
quiet docker kill killed
status docker run --name failed --network none busybox /missing
docker ps -aq >>names
quiet docker rm -f running paused killed failed

leftovers() { { systemctl list-units --all --full --type scope; find /sys/fs/cgroup -type d; } | grep -Ff names; }
is_clean() { ! leftovers; }
retry is_clean || leftovers
