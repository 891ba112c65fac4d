# A volume on a symlink is populated from the directory that the symlink leads to.
# Source: moby TestRunCreateVolumeWithSymlink and TestRunCreateVolumesInSymlinkDir.
edit_image links 'mkdir -p real/sub; touch real/sub/file; ln -s /real link' -c 'VOLUME /link/sub'
docker run --rm links sh -c 'ls /link/sub; grep -c " /real/sub " /proc/mounts'
docker run --rm -v named:/link links find /real
