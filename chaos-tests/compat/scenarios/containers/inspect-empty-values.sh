# `inspect` shows Docker's empty values, and a template can read the fields that the JSON omits.
# Source: the omitempty fields of moby's api/types/container.
. "$COMPAT_DIR/compose.sh"
services <<'X'
  a: {image: busybox, command: sleep 600, network_mode: host, stop_grace_period: 0s, volumes: ["data:/data"]}
volumes: {data: {}}
X
compose up -d
quiet docker create --name volume -v data:/data busybox
quiet docker create --name bind -v "$PWD:/host" busybox
format='{{.Name}}{{range .Mounts}} [{{.Name}}] [{{.Driver}}] [{{.Mode}}]{{end}}'$'\n'
for field in .HostConfig.{Mounts,Sysctls,Init,DNS,DNSSearch,ExtraHosts,Devices,BlkioWeightDevice} .State.Health .SizeRw \
  .Config.{Env,Healthcheck,StopSignal}; do
  format+="${field##*.}={{json $field}} "
done
format+=$'\n''{{not .LogPath}} {{not .HostsPath}} {{range .NetworkSettings.Networks}}{{not .NetworkID}}{{end}}'
docker inspect -f "$format" app-a-1 volume bind
