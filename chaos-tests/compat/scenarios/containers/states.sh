# `inspect` and `ps` show each state of a container's life.
# Source: TestInspectStatus in moby's integration-cli.
state() {
  docker inspect -f '{{with .State}}{{.Status}} running={{.Running}} paused={{.Paused}} restarting={{.Restarting}} dead={{.Dead}} pid={{ne .Pid 0}} code={{.ExitCode}} {{json .Error}}{{end}}' box |
    tr '\n' ' '
  docker ps -a --format '{{.State}}: {{.Status}}' | sed -E 's/(Less than a|About a|[0-9]+) (second|minute)s?/TIME/'
}
quiet docker create --name box --network none busybox sleep 300
state
for command in start pause unpause kill start; do
  docker $command box
  state
done
