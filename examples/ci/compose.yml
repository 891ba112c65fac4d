# The stack that ./pipeline deploys. A failed release rolls back by default, and redeploying keeps the current replica
# count.
services:
  check:
    image: ${STACK}_app:${VERSION}
    command: ["grep", "-q", "version ${VERSION}", "/www/index.html"]
    deploy:
      mode: replicated-job
      restart_policy: {condition: none}
  web:
    image: ${STACK}_app:${VERSION}
    ports: ["${PORT:-8080}:80"]
    x-orca-replicas: keep
    depends_on:
      check: {condition: service_completed_successfully}
    healthcheck:
      test: [CMD, wget, -qO-, "http://127.0.0.1/"]
      interval: 5s
      start_interval: 200ms
      start_period: 10s
    stop_grace_period: 1s
    deploy:
      replicas: 2
      update_config: {order: start-first, failure_action: rollback, monitor: 1s}
      rollback_config: {order: start-first, monitor: 1s}
