# The service that every release of the long mode replaces.
services:
  web:
    image: ${IMAGE}
    command: [sh, -c, "yes GET /cart 200 served in 12 ms to a customer of the shop | head -n 2000; exec httpd -f"]
    network_mode: none
    stop_grace_period: 0s
    deploy:
      update_config: { monitor: 0s, order: stop-first }
      placement: { constraints: ["node.hostname == ${NODE}"] }
