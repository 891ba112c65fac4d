# A health check runs with the container's user, groups, environment and working directory.
# Source: moby daemon/health.go (cmdProbe).
quiet docker run -d --name box -u 33 --group-add 77 -e A=1 -v /work -w /work/sub --health-interval 100ms \
  --health-cmd 'echo $(id -G) $HOME $A $PWD $(umask)' busybox sleep 300
retry has_state box '{{.State.Health.Status}}' healthy
docker inspect -f '{{(index .State.Health.Log 0).Output}}' box
