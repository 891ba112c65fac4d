# Neither commit nor RUN puts /.dockerenv, /etc/mtab or a mount point into a layer.
# Source: moby TestRunWriteSpecialFilesAndNotCommit.
# Lists the top layer of an image. BuildKit includes the unchanged directory etc/.
added() {
  mkdir "$1" && docker save "$1" | tar x -C "$1"
  tar tf "$1/$(python3 -c "import json; print(json.load(open('$1/manifest.json'))[0]['Layers'][-1])")" | grep -vx etc/ | sort
}
quiet docker run --name box busybox touch /committed
quiet docker commit box committed
added committed
build_image built <<'END'
FROM busybox
RUN --mount=type=tmpfs,target=/mnt/scratch --mount=type=cache,target=/cache touch /built
END
added built
