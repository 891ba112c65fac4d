# Tasks are listed with their history, filtered, and found by name or ID.
# Sources: moby, TestSwarmTaskListFilter, TestSwarmNodeTaskListFilter and TestPsListContainersFilterIsTask; docker/cli, service/ps_test.go.
. "$COMPAT_DIR/swarm.sh"
init_swarm
service web 'sleep 600' --replicas 2 --update-parallelism 0
service agent 'sleep 600' --mode global -p mode=host,target=80,published=8080
service failing 'exit 3' --restart-condition none
retry has_tasks web 2 Running
quiet docker service update -d --force web
retry has_tasks web 2 Shutdown
retry has_tasks web 2 Running
retry has_tasks agent 1 Running
retry has_tasks failing 1 Failed
retry sh -c 'docker service ps failing | grep Shutdown'

columns='table {{.Name}}\t{{.Image}}\t{{.Node}}\t{{.DesiredState}}\t{{.Error}}\t{{.Ports}}'
# Docker lists a port twice if the host has IPv6.
show service ps --format "$columns" web agent failing | cut -d, -f1
show node ps --format "$columns" | cut -d, -f1
show service ps --no-resolve --format '{{.Name}} {{.Node}}' failing
show node ps --no-resolve --format '{{.Name}} {{.Node}}' -f name=failing self
show service ps --no-trunc --format json failing
show service ps -q failing
for filter in name=web.2 name=eb desired-state=shutdown desired-state=other node=self node=testhost node=missing; do
  show service ps --format '{{.Name}}' -f $filter web
done
show service ps --format '{{.Name}}' fail
show service ps --format '{{.Name}}' failing missing

task=$(docker service ps -q failing)
docker inspect -f '{{.Slot}} {{.Status.State}} {{.Status.Err}} {{.Status.ContainerStatus.ExitCode}}' "${task:0:12}"
show inspect --type task -f '{{.DesiredState}}' "failing.1.$task"
docker ps -f is-task=true --format '{{.Names}} {{.Label "com.docker.swarm.task.name"}}' | without_ids | sort
show ps -q -f is-task=false
