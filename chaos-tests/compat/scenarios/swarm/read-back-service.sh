# A service's spec reads back as it was written, with the words that dockerd fills in. Every update sets PreviousSpec.
# Source: moby daemon/cluster/convert/{service,container}.go, integration/service/inspect_test.go, swarmkit api/defaults.
. "$COMPAT_DIR/read-back.sh"
init_swarm
secret=$(echo x | docker secret create token -)
config=$(echo x | docker config create settings -)
show() { fields "$@" | sed "s/$secret/SECRET/; s/$config/CONFIG/"; }
idle='"Mode": {"Replicated": {"Replicas": 0}}'

echo "== nothing is added"
plain() { echo '{"Name": "plain", '"$idle"', "TaskTemplate": {"ContainerSpec": {"Image": "busybox", "Args": ["'$1'"]}}}'; }
quiet engine /services/create "$(plain one)"
show /services/plain Spec PreviousSpec
show '/services/plain?insertDefaults=1' Spec.{Update,Rollback}Config Spec.EndpointSpec \
  Spec.TaskTemplate.{ContainerSpec,Placement,Resources,RestartPolicy.Condition}

echo "== previous spec"
for release in one two two three; do
  retry replace_spec /services/plain "$(plain $release)"
  show /services/plain {Previous,}Spec.TaskTemplate.ContainerSpec.Args | xargs
done
retry replace_spec /services/plain "$(plain three)" rollback=previous
show /services/plain PreviousSpec.TaskTemplate.ContainerSpec.Args | xargs

echo "== empty objects and zeros"
quiet engine /services/create '{"name": "empty", '"$idle"', "Unknown": 1, "UpdateConfig": {}, "RollbackConfig": {"Delay": 0},
  "EndpointSpec": {}, "TaskTemplate": {"Resources": {"Limits": {"Pids": 0}, "Reservations": {"NanoCPUs": 0}},
  "RestartPolicy": {}, "Placement": {"Constraints": []}, "LogDriver": {}, "ContainerSpec": {"Image": "busybox", "Init": false,
  "TTY": false, "Labels": {}, "Env": [], "DNSConfig": {}, "Healthcheck": {"Interval": 0}, "Privileges": {}, "StopGracePeriod": 0,
  "Mounts": [{"Source": "/usr", "Target": "/a", "BindOptions": {}}, {"Type": "tmpfs", "Target": "/b", "TmpfsOptions": {"Mode": 0}},
  {"Type": "volume", "Target": "/c", "VolumeOptions": {"DriverConfig": {}}}]}}}'
show /services/empty Spec
show '/services/empty?insertDefaults=1' Spec.UpdateConfig

echo "== spelling and order"
quiet engine /services/create '{"Name": "rich", "UpdateConfig": {"Parallelism": 2, "MaxFailureRatio": 0.1},
  "EndpointSpec": {"Ports": [{"TargetPort": 81, "PublishedPort": 0}, {"TargetPort": 80, "Protocol": "UDP", "PublishMode": "host"}]},
  "TaskTemplate": {"Placement": {"Constraints": ["node.labels.absent == 1"]}, "RestartPolicy": {"Window": 0},
  "ContainerSpec": {"Image": "docker.io/library/busybox:latest", "Env": ["Z=1", "UNSET", "A="],
  "Hosts": ["10.0.0.9 db cache"], "CapabilityAdd": ["net_admin"], "Privileges": {"Seccomp": {"Mode": "default"}},
  "Ulimits": [{"Name": "nproc", "Soft": 1, "Hard": 2}, {"Name": "core"}],
  "Secrets": [{"SecretID": "'$secret'", "SecretName": "token", "File": {"Name": "/run/secrets/pw", "UID": "0", "GID": "0"}}],
  "Configs": [{"ConfigID": "'$config'", "ConfigName": "settings", "File": {"Name": "app.conf", "Mode": 292}}],
  "Mounts": [{"Type": "bind", "Source": "/usr", "Target": "/mnt/", "BindOptions": {"Propagation": "rprivate"}},
  {"Type": "volume", "Source": "data", "Target": "/data", "VolumeOptions": {"DriverConfig": {"Name": "local"}}}]}}}'
show /services/rich Spec | tee before
has_task() { task=$(docker service ps -q --no-trunc rich) && [ -n "$task" ]; }
retry has_task
diff <(show "/tasks/$task" Spec.{ContainerSpec,Placement}) <(show /services/rich Spec.TaskTemplate.{ContainerSpec,Placement})

echo "== writing it back changes nothing"
retry replace_spec /services/rich "$(fields /services/rich Spec)"
show /services/rich Spec | diff before -
show /services/rich PreviousSpec | diff before -
show "/tasks/$task" DesiredState
