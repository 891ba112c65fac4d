# A restart of the daemon keeps the bridge and the routes that a running container has changed.
# Source: https://docs.docker.com/engine/daemon/live-restore/
restart() {
  stop_daemon
  if [ "$ENGINE" = docker ]; then start_daemon --live-restore; else start_daemon; fi
}
restart
quiet docker network create --subnet 10.71.0.0/24 net
box one --network net --ip 10.71.0.10
box two --network net --ip 10.71.0.20
quiet docker exec one ip route replace default via 10.71.0.20
serve two
restart
box three --network net
docker exec one ip route
ask one 10.71.0.20
quiet docker rm -f one two three
