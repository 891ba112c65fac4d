# Three etcd members that find each other by hostname. See README.md.
name: etcd

x-member: &member
  image: etcd
  command:
    - sh
    - -ec
    - |
      exec etcd --name "$$(hostname)" --data-dir /data \
        --listen-peer-urls http://0.0.0.0:2380 --initial-advertise-peer-urls "http://$$(hostname):2380" \
        --listen-client-urls http://0.0.0.0:2379 --advertise-client-urls "http://$$(hostname):2379" \
        --initial-cluster north=http://north:2380,east=http://east:2380,west=http://west:2380
  restart: unless-stopped
  healthcheck:
    # The check reads through the leader, so it passes only while a majority of the members is connected.
    test: [CMD, etcdctl, endpoint, health]
    interval: 2s
    timeout: 10s
    retries: 3
    start_period: 60s
    start_interval: 500ms

services:
  etcd1:
    <<: *member
    hostname: north
    volumes: ["north:/data"]
    ports: ["127.0.0.1:${ETCD_PORT:-2379}:2379"]
  etcd2:
    <<: *member
    hostname: east
    volumes: ["east:/data"]
  etcd3:
    <<: *member
    hostname: west
    volumes: ["west:/data"]

volumes:
  north:
  east:
  west:
