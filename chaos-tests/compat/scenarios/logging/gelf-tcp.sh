# Over TCP, the gelf driver needs the server to start, and ends each uncompressed message with a null byte.
# Source: moby's daemon/logger/gelf/gelf.go.
quiet docker create --name box --network none --log-driver gelf --log-opt gelf-address=tcp://10.98.0.1:12201 \
  --log-opt tag=t --log-opt gelf-tcp-max-reconnect=5 --log-opt gelf-tcp-reconnect-delay=1 busybox seq 2
status docker start box
start_log_server gelf tcp 12201
docker start -a box
received_logs 2
