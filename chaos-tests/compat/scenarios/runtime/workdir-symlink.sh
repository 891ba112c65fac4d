# A working directory may be a dangling symlink or below one, in the image or in a mount.
# Source: opencontainers/runc#5090.
edit_image links 'ln -s /run/lock var/lock; ln -s ../../../data/sub var/data'
mkdir host
docker run --rm -w /var/lock links pwd -P
docker run --rm -w /var/lock/below links pwd -P
mkdir host/sub
docker run --rm -v "$PWD/host:/data" -w /var/data/new links pwd -P
find host | sort
