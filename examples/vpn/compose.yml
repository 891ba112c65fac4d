# An application that reaches an office network through OpenVPN, and nothing without it. See README.md.
name: vpn

x-openvpn: &openvpn
  image: openvpn
  cap_add: [NET_ADMIN]
  devices: [/dev/net/tun]
  volumes: ["keys:/keys:ro", "./scripts:/scripts:ro"]

x-check: &check
  interval: 2s
  timeout: 5s
  retries: 3
  start_period: 60s
  start_interval: 500ms

services:
  keys:
    image: openvpn
    command: [sh, /scripts/keys]
    volumes: ["keys:/keys", "./scripts:/scripts:ro"]
    network_mode: none

  # The office: a web server on an internal network, and the gateway that routes to it.
  intranet:
    image: busybox
    command: [sh, -c, "mkdir -p /www && echo 'hello from the office' >/www/index.html && exec httpd -f -h /www"]
    init: true
    networks:
      office: { ipv4_address: 172.30.0.80 }

  gateway:
    <<: *openvpn
    command: [sh, /scripts/gateway]
    sysctls: { net.ipv4.ip_forward: 1 }
    depends_on:
      keys: { condition: service_completed_successfully }
    networks: [internet, office]

  # The remote site: the VPN client, and an application that shares its network.
  vpn:
    <<: *openvpn
    command: [sh, /scripts/client]
    depends_on: [gateway, intranet]
    networks: [internet]
    healthcheck:
      test: [CMD, wget, -qO-, "http://172.30.0.80/"]
      <<: *check

  app:
    image: busybox
    command: [sleep, infinity]
    init: true
    network_mode: service:vpn
    depends_on:
      vpn: { condition: service_healthy, restart: true }

networks:
  internet:
  office:
    internal: true
    ipam:
      config: [{ subnet: 172.30.0.0/24 }]

volumes:
  keys:
