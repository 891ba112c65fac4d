# Mount targets are cleaned lexically, also when they are compared with each other and with the image's volumes.
# Source: moby TestRunVolumesCleanPaths and TestRunDuplicateMount.
edit_image declared true -c 'VOLUME /foo/ /bar'
mkdir host
docker run --name box -v "$PWD/host:/data/sub/../x/" -v named:/.//foo --tmpfs /t/./u/.. -v other:/x/../bar declared \
  sh -c 'cut -d" " -f2 /proc/mounts | grep -vE "^/(proc|sys|dev|etc|$)" | sort; ls /data'
docker inspect -f '{{range .Mounts}}{{println .Destination .Type}}{{end}}' box | grep -v tmpfs | sort
docker volume ls -q | sort
mentions 'duplicate mount point' docker run --rm -v one:/same -v two:/x/../same/ busybox true
