# Two web replicas behind one published port, and a counter that stores its value in a volume. The image is built into
# Orca, so no registry is needed.
services:
  web:
    image: orca/demo
    command: [whoami, --counter, "http://counter:8000/"]
    # `orca stack deploy` expands these templates. `orca up` leaves them unchanged.
    environment:
      TASK: "{{.Task.Name}}"
      NODE: "{{.Node.Hostname}}"
    ports: ["${PORT:-8080}:80"]
    deploy:
      replicas: 2
    depends_on:
      counter:
        condition: service_healthy
    healthcheck:
      test: [CMD, /orca, demo, health, "http://127.0.0.1/health"]
      interval: 2s
      start_interval: 200ms
      start_period: 10s

  counter:
    image: orca/demo
    command: [counter]
    volumes: ["count:/data"]
    healthcheck:
      test: [CMD, /orca, demo, health, "http://127.0.0.1:8000/health"]
      interval: 2s
      start_interval: 200ms
      start_period: 10s

volumes:
  count:
