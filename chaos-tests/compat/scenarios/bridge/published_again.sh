# A port can be published again immediately, although a connection to its last container is still in TIME_WAIT.
# Source: https://docs.docker.com/engine/network/port-publishing/
quiet docker network create --subnet 10.71.0.0/24 net
for name in first second; do
  box $name --network net -p 8082:80
  serve $name
  # The client waits for the server to close, so that TIME_WAIT is on the side of the published port.
  for address in ::1 127.0.0.1; do cat </dev/tcp/$address/8082 && echo; done
  quiet docker rm -f $name
done
