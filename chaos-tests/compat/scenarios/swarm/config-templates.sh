# What a task sees of templates, secrets and configs.
# Sources: moby, TestTemplatedConfig, TestTemplatedSecret, TestSwarmServiceTemplatingHostname and docker_cli_service_create_test.go.
. "$COMPAT_DIR/swarm.sh"
init_swarm
printf hidden | quiet docker secret create token -
printf plain | quiet docker config create settings -
text='{{.Service.Name}} {{env "SLOT"}} {{secret "token"}} {{config "settings"}} {{join "," "a" "b"}}'
quiet docker config create --template-driver golang page - <<<"$text"
quiet docker secret create --template-driver golang login - <<<"$text"
service web 'sleep 600' -l tier=front --hostname '{{.Service.Name}}-{{.Task.Slot}}-{{.Node.Hostname}}' \
  -e 'SLOT={{.Task.Slot}}' -e 'TIER={{index .Service.Labels "tier"}}' -e 'ROLE={{if eq .Task.Slot "1"}}first{{else}}other{{end}}' \
  -e 'JOINED={{join "-" .Service.Name .Task.Slot}}' -e 'PADDED={{printf "%03s" .Task.Slot}}' \
  --secret token --secret src=token,target=sub/copy --secret src=token,target=/etc/token \
  --secret src=login,uid=5,gid=6,mode=0400 --config settings \
  --config src=page,target=etc/page,mode=0777 --mount 'src=data-{{.Task.Slot}},dst=/data'
retry has_tasks web 1 Running
docker exec "$(docker ps -q)" sh -c 'hostname; echo $TIER $ROLE $JOINED $PADDED; cat /etc/page /run/secrets/login
  stat -c "%n %a %u:%g" /run/secrets/login /run/secrets/token /run/secrets/sub/copy /etc/token /settings /etc/page'
show volume ls -q
fails_with 'is in use by' docker secret rm token
http DELETE /configs/settings
show service rm web
show secret rm token
show config rm settings
