# A web application that uses the PostgreSQL of stack.yml. application.py sets the variables.
x-release: &release
  image: postgres
  init: true
  environment:
    PATH: /usr/lib/postgresql/15/bin:/usr/bin:/bin
    PGHOST: chaos_postgres
    PGUSER: postgres
    PGCONNECT_TIMEOUT: 3
  depends_on:
    migrate: { condition: service_completed_successfully }

services:
  migrate:
    <<: *release
    depends_on: {}
    command:
      - sh
      - -ec
      - |
        until pg_isready; do sleep 1; done
        test $DEFECT != migration
        psql -c 'CREATE TABLE IF NOT EXISTS reports (id serial, release int); ALTER TABLE reports ADD v$RELEASE int'
    deploy:
      mode: replicated-job
      restart_policy: { condition: none }

  # Each release listens on another port, so only its own route reaches it.
  web:
    <<: *release
    command:
      - sh
      - -ec
      - |
        test $DEFECT != web
        echo $RELEASE > /tmp/index.html
        exec httpd -f -p $PORT -h /tmp
    healthcheck:
      test: [CMD-SHELL, "test ! -e /tmp/unhealthy && wget -qO- http://127.0.0.1:$PORT"]
      interval: 5s
      timeout: 30s
      retries: 2
      start_period: 60s
      start_interval: 1s
    x-orca-routes:
      - { host: shop.test, target: $PORT, tls: "off" }
    deploy:
      replicas: 3
      restart_policy: { delay: 1s }
      update_config: { order: $ORDER, failure_action: $FAILURE_ACTION, monitor: 2s }

  # Fails unless the migration of its release has run.
  report:
    <<: *release
    command: [timeout, "20", psql, -c, "INSERT INTO reports (release, v$RELEASE) VALUES ($RELEASE, 1)"]
    deploy:
      mode: replicated-job
      restart_policy: { condition: none }
      x-orca-schedule: "*/10 * * * * *"

networks:
  default: { name: chaos_default, external: true }
