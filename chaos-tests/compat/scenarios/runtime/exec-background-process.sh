# A background process outlives its exec, and what it writes shortly afterwards is still delivered.
# Source: moby container/stream/streams.go (Wait) and daemon/monitor.go.
quiet docker run -d --name box busybox sleep 300
docker exec box sh -c '(sleep 0.2; echo late; touch /survived) & echo early'
retry docker exec box test -e /survived
docker exec box sh -c 'sleep 300 & echo $! >/pid'
docker exec box sh -c 'kill -0 $(cat /pid) && echo alive'
