# A tmpfs is noexec, nosuid and nodev unless its options say otherwise, and the last of two options wins.
# Source: moby TestRunTmpfsMountsWithOptions.
docker run --rm --tmpfs /a --tmpfs /b:exec,suid,dev --tmpfs /c:ro,size=1m,mode=700,uid=5,gid=6 --tmpfs /d:exec,noexec,ro,rw \
  --tmpfs /e:noatime,size=2m,size=1m,nr_inodes=100 --mount type=tmpfs,dst=/f,tmpfs-size=1m,tmpfs-mode=1770 \
  --tmpfs /g:defaults,rshared --mount type=tmpfs,dst=/h,ro busybox sh -c '
  awk "\$2 ~ /^\/.\$/ { gsub(/,(inode64|seclabel)/, \"\", \$4); print \$1, \$2, \$3, \$4 }" /proc/mounts | sort
  stat -c "%n %u:%g %a" /?; grep " /g " /proc/self/mountinfo | grep -o shared:'
status docker run --rm --tmpfs /a:foo=bar busybox true
