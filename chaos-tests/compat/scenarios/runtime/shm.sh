# /dev/shm has 64 MiB unless --shm-size or a mount says otherwise, and is missing with --ipc none.
# Source: moby TestRunWithDefaultShmSize, TestRunWithShmSize and TestIpcModeNone.
show() { echo "$*: $(docker run --rm "$@" busybox awk '$2 == "/dev/shm" { gsub(/,(inode64|seclabel)/, "", $4); print $1, $4 }' /proc/mounts)"; }
show --shm-size 1g
show --shm-size 0
show --ipc none
show --tmpfs /dev/shm:size=1m,exec
show --ipc none --shm-size 1m
