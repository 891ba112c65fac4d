# `stack config` merges and interpolates files, and its output can be read again.
# Sources: docker/cli, stack/config_test.go and e2e/stack/config_test.go.
. "$COMPAT_DIR/swarm.sh"
init_swarm
cat >base.yml <<'END'
version: "3.8"
services:
  web:
    image: busybox:${TAG}
    command: echo one
    environment: [A=$$1]
    volumes: [data:/data]
volumes: {data: {}}
networks: {default: {attachable: true}}
END
echo '{version: "3.8", services: {web: {command: echo two, deploy: {replicas: 0}}}}' >override.yml
export TAG=latest
docker stack config -c base.yml | grep -e image: -e name:
docker stack config --skip-interpolation -c - <base.yml | grep -e image: -e name:

docker stack config --skip-interpolation -c base.yml -c override.yml >merged.yml
quiet docker stack deploy -d --resolve-image never -c merged.yml shop
docker service inspect -f '{{with .Spec.TaskTemplate.ContainerSpec}}{{.Args}} {{.Env}} {{(index .Mounts 0).Source}}{{end}}' shop_web
docker network inspect -f '{{.Attachable}}' shop_default
show stack config
show stack config -c missing.yml
quiet docker stack rm shop
