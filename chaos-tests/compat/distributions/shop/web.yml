services:
  web:
    build:
      context: .
      args: [RELEASE]
    init: true
    # The host's firewall opens the second port later.
    ports: ['8080:80', '8090:80']
    x-orca-routes: ['shop.test:80']
    networks: [shop]
    healthcheck:
      test: [CMD, wget, -qO-, 'http://127.0.0.1/']
      interval: 1m
      start_period: 5m
    deploy:
      replicas: 2
networks:
  shop:
    name: shop
