# A tmpfs or bind mount on an image's VOLUME replaces it, and no anonymous volume is created.
# Source: moby TestRunTmpfsMountsOverrideImageVolumes and TestCreateTmpfsOverrideAnonymousVolume.
edit_image declared 'mkdir a b c; touch a/image b/image c/image' -c 'VOLUME /a /b c'
mkdir host
docker run --name box --tmpfs /a -v "$PWD/host:/b" declared sh -c 'find /a /b /c; grep -c " /c " /proc/mounts'
docker volume ls -q | wc -l
