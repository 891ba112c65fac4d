# A bind mount includes the mounts below its source, read-only if it is, unless bind-recursive says otherwise.
# Source: moby TestContainerBindMountNonRecursive and TestContainerBindMountRecursivelyReadOnly.
mkdir -p host/sub && mount -t tmpfs tmpfs host/sub && install -m 666 /dev/null host/sub/file
trap 'umount host/sub' EXIT
bind=type=bind,src=$PWD/host
docker run --rm --mount "$bind,dst=/default" --mount "$bind,dst=/disabled,bind-recursive=disabled" \
  --mount "$bind,dst=/writable,ro,bind-recursive=writable" busybox sh -c '
  for dir in /default /disabled /writable; do echo $dir $(ls $dir/sub) $(touch $dir/x 2>/dev/null && echo top) \
    $(touch $dir/sub/file 2>/dev/null && echo sub); done'
