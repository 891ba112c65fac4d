# `ps` filters by service and state, and lists exposed and published ports.
# Source: docker/compose, TestPs in pkg/e2e.
. "$COMPAT_DIR/compose.sh"
services <<'X'
  web: {<<: *idle, ports: ["127.0.0.1:8001:8000"], expose: [443]}
  job: {image: busybox, command: sh -c 'exit 2'}
X
compose up -d; retry has_state app-job-1 '{{.State.Status}}' exited
docker compose ps -a --format '{{.Name}} {{.Service}} {{.Project}} {{.State}} {{.ExitCode}} [{{.Health}}] {{.Ports}}'
docker compose ps --format json | grep -oE '"Publishers":[^]]*]'
docker compose ps --status exited --services
docker compose ps --services job | wc -l
says 'no such service: nobody' ps nobody
