# volume-subpath mounts a directory or file of a volume. It must exist and stay inside the volume.
# Source: moby TestRunMountVolumeSubdir.
edit_image full 'mkdir data; touch data/image; chown 5:6 data'
quiet docker run --rm -v named:/v busybox sh -c 'mkdir /v/dir /v/empty; echo text >/v/dir/file; ln -s dir /v/good; ln -s /etc /v/bad'
mount=type=volume,src=named
docker run --rm --mount $mount,dst=/a,volume-subpath=dir --mount $mount,dst=/b,volume-subpath=dir/file \
  --mount $mount,dst=/c,volume-subpath=good --mount $mount,dst=/data,volume-subpath=empty full \
  sh -c 'cat /a/file /b /c/file; stat -c %u /data; ls /data'
for subpath in missing bad ../x /dir; do status docker run --rm --mount $mount,dst=/a,volume-subpath=$subpath busybox true; done
