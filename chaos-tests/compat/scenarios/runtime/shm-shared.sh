# Containers that share an IPC namespace share /dev/shm, and their own --shm-size has no effect.
# Source: moby TestAPIIpcModeShareableAndContainer and TestAPIIpcModeHost.
quiet docker run -d --name owner --ipc shareable --shm-size 2m busybox sleep 300
quiet docker exec owner sh -c 'echo shared >/dev/shm/file; touch /dev/mqueue/queue'
docker run --rm --ipc container:owner --shm-size 1g busybox sh -c 'cat /dev/shm/file; ls /dev/mqueue; df -k /dev/shm | awk "END { print \$2 }"'
status docker run --rm --ipc host --shm-size 1g busybox true
