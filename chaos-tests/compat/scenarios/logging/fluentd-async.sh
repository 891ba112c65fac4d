# Without a server, a container with the fluentd driver starts only with `fluentd-async`, which buffers its lines.
# Source: moby's daemon/logger/fluentd/fluentd.go.
status docker run --name blocked --network none --log-driver fluentd busybox true
docker inspect -f '{{.State.Status}} {{.State.ExitCode}}' blocked
quiet docker run -d --name box --network none --log-driver fluentd --log-opt tag=t --log-opt fluentd-async=true \
  --log-opt fluentd-retry-wait=100ms --log-opt fluentd-max-retries=1000 --log-opt fluentd-buffer-limit=1k \
  busybox sh -c 'seq 3; sleep 300'
retry sh -c 'docker logs box | grep 3'
start_log_server fluentd tcp 24224
received_logs 3
