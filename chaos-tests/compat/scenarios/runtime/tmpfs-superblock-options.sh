# A tmpfs accepts the generic options of mount(8).
# Source: moby TestRunTmpfsMountsWithOptions; moby/sys mount/flags_unix.go.
docker run --rm --tmpfs /a:sync --tmpfs /b:dirsync,nodiratime --tmpfs /c:async,nomand,strictatime busybox \
  awk '$2 ~ /^\/.$/ { gsub(/,(inode64|seclabel)/, "", $4); print $2, $4 }' /proc/mounts | sort
