# The working directory is created before a volume is populated, so the volume gets it and is no longer empty.
# Source: moby daemon/create_unix.go (createContainerOSSpecificSettings).
quiet docker create -v named:/app -w /app/src busybox true
docker run --rm -v named:/mnt busybox find /mnt
