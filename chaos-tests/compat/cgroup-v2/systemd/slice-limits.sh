# The limits of a slice apply to a container that names it in --cgroup-parent.
. "$COMPAT_DIR/scenarios/systemd/functions.bash"
printf '[Slice]\nTasksMax=30\nMemoryMax=48M\n' >/run/systemd/system/test-small.slice
trap 'systemctl stop test.slice; rm /run/systemd/system/test-small.slice' EXIT
quiet systemctl daemon-reload
run() { docker run --network none --cgroup-parent test-small.slice "$@"; }

quiet run -d --name box busybox sleep 300
cgroup_of box | grep -o '.*\.slice'
quiet docker rm -f box

status docker run --rm --network none busybox $allocate
status run --rm busybox $allocate
fails_with "can't fork" run --rm busybox sh -c 'for i in $(seq 40); do sleep 300 & done'
