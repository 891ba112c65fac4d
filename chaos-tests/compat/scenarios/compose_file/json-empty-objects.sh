# `config --format json` prints some objects even if they are empty, and the YAML form omits those.
# Source: compose-spec/compose-go, the struct fields in types/types.go.
cat >compose.yaml <<'X'
services:
  a: {image: busybox, deploy: {replicas: 2}, networks: [own, theirs], volumes: ["./a:/a", "data:/data", /anonymous]}
  b: {image: busybox, deploy: {resources: {}, placement: {}}, healthcheck: {}, logging: {}, networks: {blank: {}}}
  c: {build: ., deploy: {resources: {limits: {}}, restart_policy: {}}, secrets: [s], configs: [c]}
networks: {own: {internal: true, driver: bridge}, theirs: {external: true}, blank: {ipam: {}}}
volumes: {data: {}}
secrets: {s: {file: s}}
configs: {c: {content: c}}
X
docker compose config --format json | jq -c 'to_entries[]'
docker compose config | grep -F '{}'
echo 'services: {}' >compose.yaml
docker compose config --format json | jq -c .
