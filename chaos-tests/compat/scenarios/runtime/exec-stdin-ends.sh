# `exec -i` ends with its process, whether standard input is empty, large or still open.
# Source: moby/moby#37870; moby/moby#12546.
quiet docker run -d --name box --network none busybox sleep 300
: | status docker exec -i box cat
head -c 3000000 /dev/zero | docker exec -i box wc -c
mkfifo open
status docker exec -i box sh -c 'exit 3' <>open
yes | docker exec -i box head -n 1
