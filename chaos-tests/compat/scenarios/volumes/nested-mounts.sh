# Mounts are made parents first, whatever the order of the options. Mount points are created in the outer mount.
# Source: moby TestRunMountOrdering.
mkdir outer inner && echo inner >inner/file && echo single >single
docker run --rm -v "$PWD/single:/a/b/c/single" -v data:/a/b/c -v "$PWD/inner:/a/b" -v "$PWD/outer:/a" --tmpfs /a/t busybox \
  sh -c 'cat /a/b/file /a/b/c/single; stat -c "%n %a" /a/t'
find outer inner -mindepth 1 -printf '%p %y %m\n' | sort
mentions 'read-only file system' docker run --rm -v "$PWD/outer:/a:ro" -v data:/a/missing busybox true
