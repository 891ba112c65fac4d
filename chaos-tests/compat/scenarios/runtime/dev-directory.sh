# The device nodes and symlinks in /dev.
# Source: moby TestRunDeviceNumbers; runc libcontainer/rootfs_linux.go (setupDevSymlinks).
docker run --rm busybox sh -c 'stat -c "%N %F %t:%T %u:%g %a" /dev /dev/* /dev/pts/* | grep -v "^./dev/core"
  [ ! -e /proc/kcore ] || [ "$(readlink /dev/core)" = /proc/kcore ] || echo "no /dev/core"'
