# With a terminal, /dev/console is that terminal and TERM is set. Without one, neither exists.
# Source: runc tests/integration/tty.bats.
show='tty; stat -c "%n %F %t:%T %u:%g %a" /dev/console 2>/dev/null; echo "TERM=$TERM"; (: </dev/tty) 2>/dev/null && echo controlling'
docker run --rm -t -u 33 busybox sh -c "$show"
docker run --rm busybox sh -c "$show"
quiet docker run -d -t --name box busybox sleep 300
docker exec box sh -c "$show"
docker exec -t box sh -c "$show"
