# A container is `starting`, then follows its health check. A stopped container is `unhealthy` and keeps its log.
# Source: TestHealth in moby's integration-cli.
quiet docker run -d --name box --network none --health-cmd 'echo probed; until [ -e /code ]; do sleep 0.1; done; exit $(cat /code)' \
  --health-interval 200ms --health-timeout 5m --health-retries 2 busybox sleep 300
show() { docker ps -a --filter "health=$1" --format '{{.Status}}' | sed -E 's/(Less than a|About a|[0-9]+) (second|minute)s?/TIME/'; }
last() { docker inspect -f '{{range .State.Health.Log}}{{.ExitCode}} {{json .Output}}{{println}}{{end}}' box | grep . | tail -1; }
answer() { docker exec box sh -c "echo $1 >/new; mv /new /code"; retry has_state box '{{.State.Health.Status}}' "$2"; show "$2"; last; }
docker inspect -f '{{json .State.Health}}' box
show starting
answer 0 healthy
answer 2 unhealthy
answer 0 healthy
quiet docker pause box
docker inspect -f 'paused: {{.State.Health.Status}}' box
quiet docker unpause box
retry has_state box '{{.State.Health.Status}}' healthy
quiet docker kill box
docker inspect -f 'exited: {{.State.Health.Status}} {{gt (len .State.Health.Log) 0}}' box
show unhealthy
