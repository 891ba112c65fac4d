# The fluentd driver marks the parts of a line above 16 KiB, and a last line without a newline.
# Source: moby's daemon/logger/copier.go.
start_log_server fluentd tcp 24225
docker run --name box --network none --log-driver fluentd --log-opt fluentd-address=localhost:24225 --log-opt tag=t \
  busybox sh -c 'head -c 40000 /dev/zero | tr "\0" x; echo; printf end' | wc -c
received_logs 4
grep -o "partial_id': '[0-9a-f]*" received | uniq -c | awk '{ print $1 }'
docker logs box | wc -c
