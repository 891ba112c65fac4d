# Compose services log to fluentd and gelf, and `compose logs` still works.
# Source: the fluentd and gelf drivers in moby's daemon/logger.
start_log_server fluentd tcp 24224
start_log_server gelf udp 12201
cat >compose.yml <<'EOF'
x-service: &service {image: busybox, init: true, network_mode: none, command: [sh, -c, "echo hello; sleep 300"]}
services:
  a:
    <<: *service
    logging:
      driver: fluentd
      options: {fluentd-address: "tcp://:24224", fluentd-async: "true", tag: "{{.Name}}", labels: com.docker.compose.service}
  b:
    <<: *service
    logging: {driver: gelf, options: {gelf-address: "udp://127.0.0.1:12201", tag: "{{.ImageName}}"}}
EOF
quiet docker compose up -d
received_logs 2 | sort
for service in a b; do
  retry sh -c "docker compose logs $service | grep hello"
  docker compose logs --no-log-prefix $service
done
