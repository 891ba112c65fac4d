# An exec has the container's user, groups, environment, working directory and limits, unless it overrides them.
# Source: moby TestExecWithGroupAdd, TestExecSetEnv and TestExecUlimits; containers/podman#25610.
quiet docker run -d --name box -h name -u 33 --group-add 77 -e HOME=/config -e A=1 -w /work --ulimit nofile=511:512 busybox sleep 300
show='echo $(id -G) $HOME $A $HOSTNAME $PWD $(ulimit -Sn) $(ulimit -Hn)'
docker exec box sh -c "$show"
docker exec -u 1000:1000 -e A=2 -w /tmp box sh -c "$show"
docker exec -u postgres -e HOME= box sh -c "$show"
