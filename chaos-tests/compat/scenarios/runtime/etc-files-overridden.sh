# A mount on /etc/hosts or /etc/resolv.conf replaces the generated file and keeps its owner and contents.
# Source: moby TestRunNetworkFilesBindMount, TestContainerNetworkMountsNoChown and TestRunCreateVolumeEtc.
echo mine >file && chown 12:34 file
docker run --rm -v "$PWD/file:/etc/hosts" -v "$PWD/file:/etc//resolv.conf:ro" busybox \
  sh -c 'cat /etc/hosts /etc/resolv.conf; stat -c %u:%g /etc/hosts; grep -c " /etc/resolv.conf " /proc/mounts'
docker run --rm -h name -v /etc busybox sh -c 'cat /etc/hostname; grep -c ^127.0.0.1 /etc/hosts; ls /etc | xargs'
