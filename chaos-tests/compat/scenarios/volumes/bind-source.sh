# -v creates a missing source as a directory, and --mount does not. A source may be a symlink, a socket or a FIFO.
# Source: Docker's guide "Bind mounts"; moby TestRunReuseBindVolumeThatIsSymlink.
mkdir real && touch real/file && ln -s real link && mkfifo fifo
python3 -c "import socket; socket.socket(socket.AF_UNIX).bind('socket')"
docker run --rm -v "$PWD/new/deep:/new" -v "$PWD/link:/link" -v "$PWD/fifo:/fifo" -v "$PWD/socket:/socket" busybox \
  stat -c '%n %F' /new /link/file /fifo /socket
stat -c '%n %u:%g %a' new new/deep
mentions 'does not exist' docker create --mount "type=bind,src=$PWD/missing,dst=/x" busybox true
docker ps -aq | wc -l
