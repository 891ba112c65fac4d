# A read-only tmpfs can hold other mounts and the working directory.
# Source: runc tests/integration/mounts.bats ("ro tmpfs mount"); moby TestRunTmpfsMountsEnsureOrdered.
echo text >file
docker run --rm --tmpfs /a:ro -v "$PWD/file:/a/file" --tmpfs /a/sub -w /a/work busybox \
  sh -c 'pwd; cat /a/file; touch /a/sub/x && echo writable; touch /a/x 2>&1'
