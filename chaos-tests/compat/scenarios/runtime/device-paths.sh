# --device creates the node at any path, with the host's owner and mode, in directories of mode 755.
# Source: moby TestRunAddingOptionalDevices, TestRunDeviceDirectory and TestRunDeviceSymlink.
mkdir -p nodes/sub && mknod -m 640 nodes/sub/zero c 1 5 && chown 7:8 nodes/sub/zero && ln -s /dev/zero link
docker run --rm --device /dev/zero:/dev/a/b/zero --device "$PWD/nodes:/dev/tree" --device "$PWD/link:/dev/link" \
  --device /dev/zero:/opt/devices/zero --device /dev/full:/dev/random busybox sh -c '
  stat -c "%n %F %t:%T %u:%g %a" /dev/a /dev/a/b /dev/a/b/zero /dev/tree/sub /dev/tree/sub/zero /dev/link /dev/random \
    /opt/devices /opt/devices/zero
  head -c 3 /opt/devices/zero | wc -c'
