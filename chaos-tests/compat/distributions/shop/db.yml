services:
  db:
    build: .
    init: true
    command: [httpd, -f, -h, /data]
    networks: [shop]
    volumes: ['data:/data']
volumes:
  data:
    x-orca-standby: {interval: 30s, failover: auto, max_pause: 1m}
networks:
  shop:
    external: true
