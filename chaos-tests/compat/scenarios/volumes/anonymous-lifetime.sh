# Anonymous volumes are removed by --rm and rm -v, unless another container uses them. Named volumes stay.
# Source: moby TestRunNamedVolumeNotRemoved, TestRunNamedVolumesFromNotRemoved and TestRunVolumesFromRestartAfterRemoved.
count() { echo "$1: $(docker volume ls -q | wc -l)"; }
quiet docker run --rm -v /a -v named:/b busybox true
count --rm
quiet docker run --name first -v /a busybox touch /a/file
quiet docker create --name second --volumes-from first busybox ls /a
quiet docker rm -v first
count 'rm -v of the owner'
docker start -a second
quiet docker rm -v second
count 'rm -v of the last user'
