# Mounts may go into /dev and /sys and on a few files in /proc, but not elsewhere in /proc or on /.
# Source: moby TestMountIntoProc, TestMountIntoSys and TestRunDisallowBindMountingRootToRoot.
echo fake >file && mkdir dir && touch dir/inside
docker run --rm -v "$PWD/file:/proc/meminfo" -v "$PWD/dir:/dev/dir" -v "$PWD/dir:/sys/fs/cgroup" -v "$PWD/dir:/dev/shm" \
  busybox sh -c 'cat /proc/meminfo; ls /dev/dir/* /sys/fs/cgroup/* /dev/shm/*'
status docker run --rm -v "$PWD/dir:/proc/sys" busybox true
status docker run --rm -v /proc// busybox true
status docker run --rm -v "$PWD/dir:/" busybox true
