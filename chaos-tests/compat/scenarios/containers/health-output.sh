# The health log reports a timeout with the output so far, and truncates long output.
# Source: TestHealthCheckProcessKilled in moby's integration/container.
first() {
  retry has_state "$1" '{{.State.Health.Status}}' unhealthy
  docker inspect -f '{{with index .State.Health.Log 0}}{{.ExitCode}} {{len .Output}} {{json .Output}}{{end}}' "$1" | tr -s x
}
run() { quiet docker run -d --network none --health-interval 500ms --health-retries 1 "$@" busybox sleep 300; }
run --name slow --health-timeout 3s --health-cmd 'echo begun; sleep 100'
run --name long --health-cmd 'head -c 5000 /dev/zero | tr "\0" x >&2; exit 1'
first slow
first long
