# A bind mount may take the place of a symlink in /dev.
# Source: runc libcontainer/rootfs_linux.go (setupDevSymlinks).
touch out; mkdir fd; echo input >fd/file
docker run --rm -v "$PWD/out:/dev/stdout" -v "$PWD/fd/file:/dev/stdin:ro" -v "$PWD/fd:/dev/fd" busybox \
  sh -c 'cat /dev/stdin >/dev/stdout; ls /dev/fd; readlink /dev/stderr'
echo "file: $(cat out)"
docker run --rm -v /dev/null:/dev/stderr busybox stat -c %F /dev/stderr
