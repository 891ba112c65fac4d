# `run` starts the dependencies, returns the exit code and labels its container as a one-off.
# Source: docker/compose, TestLocalComposeRun in pkg/e2e.
. "$COMPAT_DIR/compose.sh"
services <<'X'
  db: {<<: *idle, healthcheck: {test: "true", interval: 200ms}}
  web: {<<: *idle, depends_on: {db: {condition: service_healthy}}}
X
steps run --name once web sh -c 'exit 6'; states
docker inspect -f '{{range $k, $v := .Config.Labels}}{{println $k}}{{end}}' once | grep .
says 'Found orphan containers \(once\)' run --rm web true
docker compose run -d web
