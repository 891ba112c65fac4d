# /.dockerenv and /etc/mtab exist, and the files that Docker provides are not changes of the container.
# Source: moby TestRunInitLayerPathOwnership and TestRunWriteSpecialFilesAndNotCommit.
docker run --name box busybox sh -c '
  stat -c "%N %F %u:%g %a" /.dockerenv /etc/mtab /etc/hosts /etc/hostname /etc/resolv.conf / /etc
  echo x >>/etc/hosts; echo x >>/etc/hostname; echo x >>/etc/resolv.conf'
echo "diff: $(docker diff box)"
docker export box | tar t | grep -E '^(\.dockerenv|etc/(mtab|host|resolv)|dev/.)' | sort
