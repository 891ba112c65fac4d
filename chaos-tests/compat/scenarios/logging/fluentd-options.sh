# The fluentd driver supports Unix sockets, tags, labels, variables, precise times and acknowledgements.
# Source: moby's daemon/logger/fluentd/fluentd.go.
start_log_server fluentd unix "$PWD/socket"
docker run --name box --network none --log-driver fluentd --log-opt "fluentd-address=unix://$PWD/socket" \
  --log-opt 'tag=app.{{.Name}}' --log-opt labels=tier,missing --log-opt 'env-regex=^V' -l tier=web -l other=1 \
  $(seq -f '-e V%g=1' 12) --log-opt fluentd-sub-second-precision=true --log-opt fluentd-request-ack=true \
  busybox sh -c 'echo one; echo two'
received_logs 2
