# `create` rejects invalid settings and leaves no container behind.
# Source: TestCreateWithInvalidHealthcheckParams and TestCreateInvalidHostConfig in moby's integration/container.
for flags in '-m 1m' '--memory-swap 64m' '-m 64m --memory-swap 32m' '-m 32m --memory-reservation 64m' \
  '--cpus 1 --cpu-period 50000' '--cpu-period 10' '--cpu-quota 10' '--oom-score-adj 1001' '--stop-signal NOSUCH' \
  '--health-cmd true --health-interval 1us' '--health-cmd true --health-timeout -1s' '--health-retries -1' \
  '--no-healthcheck --health-cmd true' '-w relative' '--name in:valid' '-e =x' '--pid container:missing' \
  '--volumes-from missing' '--link missing' '--cap-add NOSUCH' '--shm-size -1' '--rm --restart always'; do
  docker create $flags busybox >&2 && echo "accepted: $flags"
done
status docker create --name in:valid busybox
status docker create --no-such-flag busybox
docker ps -aq | wc -l
