x-server: &server
  stop_grace_period: 1s
  command:
    - sh
    - -c
    - |
      trap exit TERM
      mkdir -p /www && echo ok | tee /www/index.html >/www/api && httpd -p 8000 -h /www
      echo "INFO listening on :8000"
      while :; do
        echo "INFO GET /products/$$((RANDOM % 900 + 100)) 200 $$((RANDOM % 40 + 2))ms"
        sleep 2 & wait
      done

services:
  web:
    <<: *server
    image: shop/web:1.4.0
    environment:
      CHECKOUT: classic
    configs: [shop_settings]
    networks: [front]
    ports: ["8080:8000"]
    x-orca-routes:
      - { host: shop.test, target: 8000, tls: "off" }
    deploy:
      replicas: 2
      update_config: { parallelism: 0, monitor: 1s }
      resources:
        reservations: { cpus: "0.1", memory: 128M }
        limits: { memory: 256M }
  api:
    <<: *server
    image: shop/api:2.1.3
    environment:
      API_TOKEN: seed-api-token
    secrets: [shop_db_password]
    networks: [front, back]
    x-orca-routes:
      - { host: shop.test, path: /api, target: 8000, tls: "off" }
    deploy:
      replicas: 2
      resources:
        reservations: { cpus: "0.15", memory: 256M }
  db:
    image: shop/db:16.4
    command:
      - sh
      - -c
      - |
        trap exit TERM
        seq 200000 >/data/orders
        echo "ready to accept connections"
        sleep 86400 & wait
    secrets: [shop_db_password]
    networks: [back]
    volumes: ["data:/data"]
    deploy:
      placement:
        constraints: [node.labels.zone==eu-1b]
      resources:
        reservations: { cpus: "0.25", memory: 512M }
  backup:
    image: busybox:1.37
    command: [echo, backup complete]
    networks: [back]
    deploy:
      # On leap days only, so that the schedule adds no run during the tests.
      x-orca-schedule: "0 3 29 2 *"

networks:
  front:
  back:
volumes:
  data:
secrets:
  shop_db_password: { external: true }
configs:
  shop_settings: { external: true }
