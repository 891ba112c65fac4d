# `logs` fails if the driver keeps no local copy, but attached clients still get the output.
# Source: `ShouldUseCache` in moby's daemon/logger/loggerutils/cache.
docker run --name none --network none --log-driver none busybox echo attached
docker run --name uncached --network none --log-driver gelf --log-opt gelf-address=udp://127.0.0.1:12201 \
  --log-opt cache-disabled=true busybox echo attached
for name in none uncached; do status docker logs $name; done
