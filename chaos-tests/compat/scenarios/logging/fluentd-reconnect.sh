# The fluentd driver reconnects after the server has restarted.
# Source: `writeWithRetry` in fluent-logger-golang, as vendored by moby.
start_log_server fluentd tcp 24224
server=$!
quiet docker run -d --name box --network none --log-driver fluentd --log-opt tag=t --log-opt fluentd-retry-wait=100ms \
  --log-opt fluentd-request-ack=true busybox sh -c 'echo before; until [ -e /go ]; do sleep 0.1; done; echo after; sleep 300'
retry grep before received
kill $server
wait $server
docker exec box touch /go
start_log_server fluentd tcp 24224
retry grep after received
uniq received
