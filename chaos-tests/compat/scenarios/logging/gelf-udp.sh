# The gelf driver sends each line that is not empty as a JSON datagram, compressed with gzip by default.
# Source: moby's daemon/logger/gelf/gelf.go.
start_log_server gelf udp 12201
run() {
  docker run --name box --network none --log-driver gelf --log-opt gelf-address=udp://127.0.0.1:12201 --log-opt tag=t "$@" >&2
  docker logs box 2>&1 | wc -l
  quiet docker rm box
}
run busybox printf '\n<a&b> "\303\244\377\t\001\342\200\250\n'
run --log-opt gelf-compression-type=zlib --log-opt gelf-compression-level=9 --log-opt labels=tier,_own --log-opt env=A \
  -l tier=web -l _own=1 -e A=1 busybox sh -c 'echo err >&2'
received_logs 2
