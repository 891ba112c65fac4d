# Updates, rollbacks, jobs and their events.
# Sources: moby, TestServiceUpdateLabel, TestAPISwarmServicesFailedUpdate, TestUpdateReplicatedJob and TestSwarmClusterEventsService.
. "$COMPAT_DIR/swarm.sh"
init_swarm
start=$(date +%s.%N)
service web 'sleep 600' --update-monitor 1ms --rollback-monitor 1ms
retry has_tasks web 1 Running
state='{{.Spec.TaskTemplate.ContainerSpec.Env}} {{with .UpdateStatus}}{{.State}}: {{.Message}}{{end}}'
show service update -d --label-add a=1 web
show service inspect -f "$state" web
quiet docker tag busybox other:2
show service update -d --no-resolve-image --image other:2 --env-add A=1 web
retry has_state web '{{.UpdateStatus.State}}' completed
show service inspect -f "$state" web
show service inspect --pretty web | grep -A 4 UpdateStatus
show service rollback -d web
retry has_state web '{{.UpdateStatus.State}}' rollback_completed
show service inspect -f "$state" web
show service scale -d web=0
show service rm web
attributes='{{range $key, $value := .Actor.Attributes}} {{$key}}={{$value}}{{end}}'
retry sh -c "docker events --since $start --until 0s -f type=service | grep remove"
events_since "$start" -f type=service -f service=web --format "{{.Action}}$attributes" |
  grep -oE '^(create|remove)|(image|replicas)\.(new|old)=[^@ ]+|updatestate\.new=\w+'

echo '# jobs'
service batch true --mode replicated-job --replicas 2 --max-concurrent 1
service once true --mode global-job
retry has_tasks batch 2 Complete
retry has_tasks once 1 Complete
show service ls --format '{{.Name}}, {{.Mode}}, {{.Replicas}}' | sed -E 's| [0-9]/[0-9] | |'
show service ps --format '{{.DesiredState}}' batch once
show service update -q --force once
show service inspect -f '{{.JobStatus.JobIteration.Index}}' batch once
