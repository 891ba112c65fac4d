# A volume that two services share is populated from the image of the service that the other depends on.
# Source: docker/compose pkg/compose/convergence.go (containers are created in dependency order).
edit_image first 'mkdir data; touch data/first'
edit_image second 'mkdir data; touch data/second'
cat >compose.yaml <<'END'
services:
  a: {image: second, network_mode: none, command: ls /data, volumes: ["data:/data"], depends_on: [b]}
  b: {image: first, network_mode: none, command: "true", volumes: ["data:/data"]}
volumes: {data: {}}
END
quiet docker compose up -d
docker wait app-a-1
docker logs app-a-1
