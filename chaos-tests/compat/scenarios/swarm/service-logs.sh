# The logs of services and tasks, with each flag.
# Source: moby, docker_cli_service_logs_test.go.
. "$COMPAT_DIR/swarm.sh"
init_swarm
service talk 'seq 3; sleep 600' -e COLOUR=red --log-driver json-file --log-opt env=COLOUR
service agent 'echo out; echo err >&2; sleep 600' --mode global
service terminal 'echo out; echo err >&2; sleep 600' -t
retry has_logs talk 3
retry has_logs agent 2
retry has_logs terminal 2
task=$(docker service ps -q talk)
for flags in '' --no-trunc --no-task-ids '--no-resolve --no-trunc' --raw -t '--raw -t' --details; do
  show service logs -n 1 $flags talk | sed "s/${task:0:12}/TASK/"
done
show service logs --raw -n 0 talk
show service logs --raw -n all "$task"
second=$(docker service logs --raw -t talk | awk 'NR == 2 { print $1 }')
show service logs --raw --since "$second" talk | tail -n 2
show service logs --no-trunc agent
show service logs --raw terminal
docker service logs --raw -f talk >followed &
retry grep 3 followed
