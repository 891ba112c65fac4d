# `create` accepts the options of each log driver and rejects the rest.
# Source: `ValidateLogOpt` of each driver in moby's daemon/logger.
try() {
  local driver=$1 verdict=rejected
  shift
  docker create --log-driver "$driver" "${@/#/--log-opt=}" busybox >&2 && verdict=accepted
  echo "$driver $*: $verdict"
}
for option in fluentd-address={host,tls://host:1,udp://host,tcp://host/path,unix://,host:99999} fluentd-async={,maybe} \
  fluentd-buffer-limit=x fluentd-retry-wait=5 fluentd-max-retries=-1 fluentd-async-reconnect-interval={1s,1m} max-size=1m; do
  try fluentd "$option"
done
try gelf
for address in host:1 udp://host 'udp://[::1]:1'; do try gelf "gelf-address=$address"; done
for option in gelf-compression-{type=lz4,level=-1,level=10} gelf-tcp-max-reconnect=1; do try gelf gelf-address=udp://host:1 $option; done
for option in gelf-compression-type=none gelf-tcp-reconnect-delay=-1; do try gelf gelf-address=tcp://host:1 $option; done
try none max-size=1m
try json-file cache-disabled=true
try json-file max-buffer-size=1m
try local tag=t
try nosuch
