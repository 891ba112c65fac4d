# The umask, signal state, session, seccomp mode and OOM score of the command and of an exec.
# Source: runc tests/integration/umask.bats; containers/crun#2058.
show='umask; grep -E "^(NoNewPrivs|Seccomp):" /proc/1/status /proc/$$/status | cut -d: -f2-
  awk "{ print \$1 == \$5, \$1 == \$6 }" /proc/1/stat /proc/$$/stat; cat /proc/$$/oom_score_adj'
quiet docker run -d --name box --oom-score-adj 500 --security-opt no-new-privileges busybox sleep 300
docker exec box sh -c "$show"
docker exec box grep -hE '^Sig(Blk|Ign)' /proc/1/status /proc/self/status
