# The owner that one service gives an empty volume is still there when a dependent service starts or restarts.
# Source: containers/podman#19652.
cat >compose.yaml <<'END'
services:
  fix: {image: busybox, network_mode: none, command: "chown 1000:1000 /var/lib", volumes: ["data:/var/lib"]}
  app:
    image: busybox
    network_mode: none
    command: stat -c %u:%g /var/lib
    volumes: ["data:/var/lib"]
    depends_on: {fix: {condition: service_completed_successfully}}
volumes: {data: {}}
END
quiet docker compose up -d
docker wait app-app-1
quiet docker start app-app-1
retry sh -c '[ $(docker logs app-app-1 | wc -l) = 2 ]'
docker logs app-app-1
