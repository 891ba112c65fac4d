# Symlinks, hard links and special files in COPY.
# Source: BuildKit's testCopySymlinks, testCopyThroughSymlink*, testSymlinkDestination and testCopySocket.
. "$COMPAT_DIR/dockerfile.sh"

add_files real/file
ln context/real/file context/real/hard
ln -s real context/relative
ln -s /real/file context/absolute
mkdir context/links
ln -s /target context/links/dangling
ln -s ../real/file context/links/up
built_files <<'EOF'
FROM scratch
COPY relative/file absolute /followed/
COPY relative /directory
COPY links /kept
COPY links/u* /matched/
COPY real/file /kept/dangling/
EOF
built_files <<'EOF'
FROM busybox AS source
RUN mkdir /x && cd /x && mkfifo fifo && mknod null c 1 3 && echo >setuid && chmod 4755 setuid
FROM scratch
COPY --from=source /x /
EOF
