# A container can create any device node, but open only the allowed ones.
# Source: moby TestRunUnprivilegedCanMknod, TestRunAddDeviceCgroupRule and TestDevicePermissions.
try='mknod /dev/other c 1 11 && (: >/dev/other) 2>&1 | grep -o "not permitted" || echo opened'
docker run --rm busybox sh -c "$try"
docker run --rm --device-cgroup-rule 'c 1:11 rw' busybox sh -c "$try"
docker run --rm --device /dev/kmsg:/dev/other:r busybox sh -c '(: >/dev/other) 2>&1 | grep -o "not permitted"'
