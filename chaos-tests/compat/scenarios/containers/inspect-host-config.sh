# `inspect` shows Docker's defaults in HostConfig, and the flags as they were given.
# Source: TestCreateHostConfig and TestInspectLogConfigNoType in moby's integration-cli.
show() {
  docker inspect "$1" | python3 -c '
import json, sys
config = json.load(sys.stdin)[0]["HostConfig"]
for key in sys.argv[1:]: print(key, json.dumps(config.get(key), sort_keys=True))' "${@:2}"
}
keys='AutoRemove Binds CapAdd CapDrop ExtraHosts GroupAdd Init IpcMode LogConfig PidMode PortBindings Privileged
  PublishAllPorts ReadonlyRootfs RestartPolicy SecurityOpt ShmSize Sysctls Tmpfs'
show "$(docker create busybox)" $keys
show "$(docker create --rm -v data:/data:ro --cap-add net_admin --cap-drop CAP_CHOWN --add-host a:10.0.0.2 \
  --group-add 5 --init --ipc shareable --log-opt max-size=1m --pid host -p 127.0.0.1:8080:80 -p 53/udp --read-only \
  --security-opt no-new-privileges --shm-size 1m --sysctl net.ipv4.ip_forward=1 --tmpfs /run:size=1m busybox)" $keys
