# nginx in front of two databases. Shows health checks, startup order, volumes, a secret, a config, two networks and
# published ports. To create the images from Debian packages, run `scripts/rootfs DIR nginx postgres redis`, then
# `orca import DIR/NAME.tar NAME` for each.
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
      db: { condition: service_healthy }
      cache: { condition: service_healthy }
    ports: ["${WEB_PORT:-8088}:80"]
    networks: [front]
    configs:
      - source: site
        target: /etc/nginx/sites-enabled/default
    healthcheck:
      test: [CMD, wget, -qO-, "http://127.0.0.1/"]
      <<: *check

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
    secrets:
      - source: db_password
        uid: "999"
        mode: 0400
    volumes: ["db:/var/lib/postgresql/data"]
    networks: [back]
    healthcheck:
      test: [CMD, pg_isready, -U, shop, -d, postgres]
      <<: *check

  cache:
    image: redis
    command: [redis-server, --dir, /data, --appendonly, "yes", --protected-mode, "no"]
    volumes: ["cache:/data"]
    networks: [front, back]
    ports: ["${CACHE_PORT:-6388}:6379"]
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
