# --volumes-from shows the files of a VOLUME of a container that has never run, even after its removal.
# Source: containers/podman#23994.
edit_image data 'mkdir -p opt/foo; echo text >opt/foo/bar' -c 'VOLUME /opt/foo'
quiet docker create --name source data true
quiet docker create --name reader --network none --volumes-from source busybox cat /opt/foo/bar
docker start -a reader
quiet docker rm -v source
docker start -a reader
