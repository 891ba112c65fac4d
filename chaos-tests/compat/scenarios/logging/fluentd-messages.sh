# The fluentd driver sends each line, also an empty one, to localhost:24224 in Forward message mode. `logs` still works.
# Source: moby's daemon/logger/fluentd/fluentd.go.
start_log_server fluentd tcp 24224
docker run --name box --network none --log-driver fluentd busybox sh -c 'echo out; echo; printf "\377\r\n"; echo err >&2' >&2
id=$(docker inspect -f '{{.Id}}' box)
received_logs 4 | sed "s/^${id:0:12} /SHORT_ID /" | sort
docker logs box 2>/dev/null | head -2
docker inspect -f '{{json .HostConfig.LogConfig}} {{json .LogPath}}' box
