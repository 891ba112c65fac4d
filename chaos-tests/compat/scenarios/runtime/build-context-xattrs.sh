# COPY keeps the user.* extended attributes of the build context.
# Source: moby daemon/create_unix.go (a volume is populated with attributes); observed with BuildKit in dockerd 26.
mkdir -p context/dir && touch context/dir/file
python3 -c "import os; [os.setxattr(path, 'user.note', b'text') for path in ('context/dir', 'context/dir/file')]"
build_image built <<'END'
FROM busybox
COPY context /copied
END
# busybox cannot read attributes, so populate a volume and read them on the host.
quiet docker create -v copy:/copied built true
cd "$(docker volume inspect -f '{{.Mountpoint}}' copy)" &&
  python3 -c "import os; print([os.getxattr(path, 'user.note') for path in ('dir', 'dir/file')])"
