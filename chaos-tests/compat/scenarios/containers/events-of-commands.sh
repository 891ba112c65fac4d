# Each container command emits its events.
# Source: TestEventsCommit, TestEventsCopy, TestEventsTop and TestEventsContainerRestart in moby's integration-cli.
quiet docker run -d --name box --network none busybox sleep 300
try() {
  local since
  since=$(date +%s.%N)
  docker "$@" >/dev/null
  # dockerd emits `stop` and `die` concurrently, and may respond before it has emitted `die`.
  docker inspect box >/dev/null 2>&1
  events_since "$since" --filter type=container --format '{{.Action}}{{with index .Actor.Attributes "signal"}}:{{.}}{{end}}' |
    xargs | sed "s/stop die/die stop/; s/^/$1: /"
}
try pause box
try unpause box
try top box
try update --cpu-shares 512 box
try cp box:/etc/passwd passwd
try cp passwd box:/tmp
try export box
try commit box copy
try kill -s USR1 box
try restart -t 1 box
try stop -t 0 box
try stop box
try restart box
try kill box
try start box
try rm -f box
