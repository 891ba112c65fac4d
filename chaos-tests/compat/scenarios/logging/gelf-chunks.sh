# The gelf driver splits a message that does not fit in one datagram into chunks.
# Source: `writeChunked` in go-gelf, as vendored by moby.
start_log_server gelf udp 12201
docker run --name box --network none --log-driver gelf --log-opt gelf-address=udp://localhost:12201 --log-opt tag=t \
  --log-opt gelf-compression-type=none busybox sh -c 'head -c 20000 /dev/zero | tr "\0" x; echo' | wc -c
received_logs 2
