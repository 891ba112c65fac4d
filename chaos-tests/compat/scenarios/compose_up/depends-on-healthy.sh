# A service starts only once its dependency is healthy, also when both containers exist already.
# Source: docker/compose, waitDependencies in pkg/compose/convergence.go.
. "$COMPAT_DIR/compose.sh"
services <<'X'
  db:
    <<: *idle
    command: sh -c 'rm -f /d/ready; sleep 1; touch /d/ready; exec sleep 600'
    volumes: [./d:/d]
    healthcheck: {test: test -e /d/ready, interval: 200ms, retries: 300}
  web: {<<: *idle, command: sh -c 'ls /d; exec sleep 600', volumes: [./d:/d], depends_on: {db: {condition: service_healthy}}}
X
steps up -d
compose stop; rm d/ready
steps up -d
retry sh -c 'docker logs app-web-1 | wc -l | grep -x 2'; docker logs app-web-1
