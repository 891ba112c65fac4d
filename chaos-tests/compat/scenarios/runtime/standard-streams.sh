# A user other than root can reopen the standard streams, and inherits no other file descriptor.
# Source: moby TestRunLeakyFileDescriptors; runc tests/integration/exec.bats ("--user vs /dev/null ownership").
show='stat -Lc "%F %u" /dev/stdin /dev/stdout /dev/stderr; echo ok >/dev/stdout; cat /dev/stdin; ls /proc/self/fd | xargs'
docker run --rm -u 1000 busybox sh -c "$show"
echo input | docker run --rm -i -u 1000 busybox sh -c "$show"
quiet docker run -d --name box busybox sleep 300
echo input | docker exec -i -u 1000 box sh -c "$show"
docker exec box stat -c '%n %u:%g' /dev/null
