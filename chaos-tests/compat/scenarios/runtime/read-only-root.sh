# With --read-only, only /dev, /proc and the container's mounts are writable. The working directory is still created.
# Source: moby TestRunContainerWithReadonlyRootfs, TestPermissionsPtsReadonlyRootfs and TestExecOnReadonlyContainer.
quiet docker run -d --name box --read-only --init -v /volume --tmpfs /scratch -w /new/dir busybox sleep 300
docker exec box sh -c 'pwd; for path in /file /tmp/file /etc/hosts /etc/hostname /etc/resolv.conf /dev/file /dev/shm/file \
  /volume/file /scratch/file; do touch $path 2>/dev/null && echo "$path writable" || echo "$path read-only"; done'
