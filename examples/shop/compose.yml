# A PHP application behind nginx, with PostgreSQL, Redis and a migration job. See README.md.
name: shop

x-check: &check
  interval: 1s
  timeout: 5s
  retries: 30
  start_period: 30s
  start_interval: 200ms

services:
  web:
    image: nginx
    command: [nginx, -g, "daemon off;"]
    depends_on:
      app: { condition: service_healthy, restart: true }
    ports: ["${WEB_PORT:-8088}:80"]
    networks: [front]
    configs:
      - source: site
        target: /etc/nginx/sites-enabled/default
    healthcheck:
      test: [CMD, wget, -qO-, "http://127.0.0.1/health"]
      <<: *check

  app:
    image: php
    command: [php-fpm]
    depends_on:
      migrate: { condition: service_completed_successfully }
      cache: { condition: service_healthy }
    volumes: ["./app:/srv/app:ro"]
    secrets: [db_password]
    networks: [front, back]
    healthcheck:
      test: [CMD-SHELL, "nc 127.0.0.1 9000 </dev/null"]
      <<: *check

  migrate:
    image: postgres
    command: [sh, /migrations/run]
    environment:
      PATH: /usr/lib/postgresql/15/bin:/usr/bin:/bin
      PGHOST: db
      PGUSER: shop
      PGDATABASE: postgres
    depends_on:
      db: { condition: service_healthy }
    volumes: ["./migrations:/migrations:ro"]
    secrets: [db_password]
    networks: [back]

  db:
    image: postgres
    user: postgres
    environment:
      PATH: /usr/lib/postgresql/15/bin:/usr/bin:/bin
      PGDATA: /var/lib/postgresql/data
    command:
      - sh
      - -ec
      - |
        if [ ! -s $$PGDATA/PG_VERSION ]; then
          initdb --auth=scram-sha-256 --username=shop --pwfile=/run/secrets/db_password
          echo "host all all 0.0.0.0/0 scram-sha-256" >> $$PGDATA/pg_hba.conf
        fi
        exec postgres -c listen_addresses='*'
    stop_signal: SIGINT
    secrets: [db_password]
    volumes: ["db:/var/lib/postgresql/data"]
    networks: [back]
    healthcheck:
      test: [CMD, pg_isready, -h, db, -U, shop, -d, postgres]
      <<: *check

  cache:
    image: redis
    command: [redis-server, --dir, /data, --appendonly, "yes", --protected-mode, "no"]
    volumes: ["cache:/data"]
    networks: [back]
    healthcheck:
      test: [CMD, redis-cli, ping]
      <<: *check

networks:
  front:
  back:
    internal: true

volumes:
  db:
  cache:

configs:
  site:
    file: ./site.conf

secrets:
  db_password:
    file: ./db_password.txt
