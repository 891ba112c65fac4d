# With --init, the command starts with no signal ignored or blocked, in its own process group.
# Source: containers/crun#2058.
docker run --rm --init busybox grep -E '^(Sig(Blk|Ign)|PPid)' /proc/self/status
docker run --rm --init -t busybox grep -E '^Sig(Blk|Ign)' /proc/self/status
docker run --rm --init busybox sh -c '(for i in $(seq 20000); do echo "line $i" 2>/dev/null; done; echo survived >&3) 3>/tmp/log | head -n 1; cat /tmp/log
  awk "{ print \$1 == \$5 }" /proc/$$/stat'
