# The settings of a swarm, node, secret, config, volume, network and container read back as they were written.
# Source: moby daemon/cluster/convert/{swarm,node,secret,config,network}.go, docker-py tests/integration/api_swarm_test.py.
. "$COMPAT_DIR/read-back.sh"
init_swarm

echo "== swarm and node"
retry replace_spec /swarm '{"Name": "default", "Labels": {"site": "north"},
  "Raft": {"SnapshotInterval": 5000, "LogEntriesForSlowFollowers": 100, "ElectionTick": 20, "HeartbeatTick": 2},
  "Dispatcher": {"HeartbeatPeriod": 5000000000}, "CAConfig": {"NodeCertExpiry": 7776000000000000},
  "TaskDefaults": {"LogDriver": {"Name": "json-file", "Options": {"max-size": "1m"}}}}'
fields /swarm Spec.TaskDefaults
retry docker swarm update --task-history-limit 2
fields /swarm Spec
node=$(docker node ls -q)
retry replace_spec "/nodes/$node" '{"Name": "first", "Role": "manager", "Availability": "active"}'
retry docker node update --label-add disk=ssd "$node"
fields "/nodes/$node" Spec

echo "== secret, config and volume"
for kind in secrets configs; do
  quiet engine /$kind/create '{"Name": "a", "Labels": {"b": ""}, "Data": "eA==", "Templating": {"Name": "golang"}}'
  retry replace_spec /$kind/a "$(fields /$kind/a Spec)"
  fields /$kind/a Spec
done
quiet engine /volumes/create '{"Name": "data", "Labels": {"b": ""}, "DriverOpts": {"type": "tmpfs", "device": "tmpfs", "o": "size=1024k"}}'
fields /volumes/data Driver Labels Options

echo "== networks"
quiet engine /networks/create '{"Name": "a", "Attachable": true, "Internal": true, "EnableIPv6": true, "Labels": {"b": ""},
  "Options": {"unknown": "1"}, "IPAM": {"Options": {"c": "d"}, "Config": [{"Subnet": "10.71.0.0/24", "Gateway": "10.71.0.254",
  "IPRange": "10.71.0.0/25", "AuxiliaryAddresses": {"e": "10.71.0.9"}}, {"Subnet": "fd00:71::/64"}]}}'
quiet engine /networks/create '{"Name": "b", "Driver": "overlay", "Internal": true, "Labels": {"b": ""}, "Options": {"unknown": "1"},
  "IPAM": {"Options": {"c": "d"}, "Config": [{"Subnet": "10.72.0.0/24", "Gateway": "10.72.0.254", "IPRange": "10.72.0.0/25"}]}}'
is_allocated() { fields /networks/b Driver | grep overlay; }
retry is_allocated
for name in a b; do fields /networks/$name Attachable Internal EnableIPv6 Labels Options.unknown IPAM.{Config,Options.c} | paste -s; done

echo "== container"
quiet engine '/containers/create?name=box' '{"Image": "busybox", "Env": ["Z=1", "UNSET", "A="], "WorkingDir": "/tmp", "StopSignal": "9",
  "Healthcheck": {"Test": ["CMD-SHELL", "true"]}, "HostConfig": {"Init": false, "CapAdd": ["net_admin"], "IpcMode": "shareable",
  "Ulimits": [{"Name": "nproc", "Soft": 1, "Hard": 2}, {"Name": "nofile", "Soft": 8, "Hard": 9}], "RestartPolicy": {"Name": "no"}, "CpusetCpus": "0-0",
  "Devices": [{"PathOnHost": "/dev/null", "PathInContainer": "/dev/a", "CgroupPermissions": ""}],
  "Mounts": [{"Type": "bind", "Source": "/usr", "Target": "/a/", "BindOptions": {"Propagation": "rprivate"}}]}}'
fields /containers/box/json Config.{Env,WorkingDir,StopSignal,Healthcheck} \
  HostConfig.{Init,CapAdd,IpcMode,Ulimits,RestartPolicy,CpusetCpus,Devices,Mounts}
