# Containers share a tmpfs volume after a daemon restart, until the last one stops.
# Source: moby/moby#46148.
quiet docker volume create -o type=tmpfs -o device=tmpfs vol
box ca --init --restart always -v vol:/v
stop_daemon; start_daemon; retry docker exec ca touch /v/f
for i in 1 2; do docker run --rm -v vol:/v busybox ls /v; done
quiet docker stop ca; echo "stopped: $(docker run --rm -v vol:/v busybox ls /v)"
