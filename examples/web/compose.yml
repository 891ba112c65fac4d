# A site with HTTPS, canary releases and a nightly backup. See README.md.
services:
  web:
    build: .
    environment:
      COUNTER: ${COUNTER:-http://counter:8000/}
      TASK: "{{.Task.Name}}"
      NODE: "{{.Node.Hostname}}"
    x-orca-routes:
      - ${DOMAIN:-shop.localhost}:8000
    depends_on:
      counter:
        condition: service_healthy
    healthcheck: &healthcheck
      test: [CMD, /orca, demo, health, "http://127.0.0.1:8000/health"]
      interval: 5s
      start_interval: 500ms
      start_period: 30s
    deploy:
      replicas: 3
      update_config:
        x-orca-canary:
          replicas: 1
          weight: 25
          duration: ${CANARY_DURATION:-1m}
          max_error_rate: 2%

  counter:
    image: orca/demo
    command: [counter]
    volumes: ["data:/data"]
    healthcheck: *healthcheck

  # Archives the counter's data every night, and deletes archives after two weeks.
  backup:
    image: busybox
    command:
      - sh
      - -ec
      - |
        archive=/backups/data-$$(date +%Y%m%d-%H%M%S).tar.gz
        tar -czf /backups/partial -C /data count
        mv /backups/partial $$archive
        find /backups -name 'data-*' -mtime +14 -exec rm {} +
        echo "saved $$(tar -xzOf $$archive count) visits in $$archive"
    volumes: ["data:/data:ro", "backups:/backups"]
    deploy:
      mode: replicated-job
      x-orca-schedule: "${BACKUP_SCHEDULE:-0 3 * * *}"

volumes:
  data:
  backups:
