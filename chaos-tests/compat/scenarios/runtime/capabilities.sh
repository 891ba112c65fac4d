# The capability sets of root and of other users, with added and dropped capabilities.
# Source: moby TestRunCapDropALLAddMknodCanMknod, TestUserNoEffectiveCapabilitiesChown and TestExecWithPrivileged.
caps=(awk '/^Cap/ { printf "%s %s ", $1, $2 } END { print "" }' /proc/self/status)
docker run --rm --cap-drop ALL --cap-add mknod --cap-add CAP_NET_ADMIN busybox "${caps[@]}"
docker run --rm --cap-drop chown --cap-add chown --cap-drop kill busybox "${caps[@]}"
quiet docker run -d --name box -u 1000 busybox sleep 300
docker exec box "${caps[@]}"
docker exec -u 0 box "${caps[@]}"
docker exec -u 0 box chown 5 /tmp && echo "root can chown"
status docker run --rm --cap-add missing busybox true
