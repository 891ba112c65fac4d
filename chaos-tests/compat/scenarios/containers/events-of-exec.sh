# `exec` and health checks emit exec_create, exec_start and exec_die.
# Source: TestEventsExecDie in moby's integration/system, and daemon/health.go.
since=$(date +%s.%N)
show() { events_since "$since" --filter "container=$1" --format '{{.Action}} {{json .Actor.Attributes}}' | grep -e ^exec -e ^health; }
quiet docker run -d --name box --network none busybox sleep 300
docker exec box sh -c 'exit 3'
has_event() { show "$1" | grep "$2"; }
retry has_event box exec_die
show box
quiet docker run -d --name checked --network none --health-cmd true --health-interval 1h --health-start-period 1h \
  --health-start-interval 100ms busybox sleep 300
retry has_event checked health_status
show checked
