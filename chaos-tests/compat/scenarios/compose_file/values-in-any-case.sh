# Protocols, capabilities, signals and ulimit names may be written in any case.
# Source: moby, oci/caps/utils.go and daemon/oci_linux.go.
. "$COMPAT_DIR/scenarios/compose_file/functions.bash"
service 'ports: [{target: 53, published: "5353", host_ip: 127.0.0.1, protocol: UDP, mode: other}], expose: [90/TCP],
  cap_drop: [all], cap_add: [cap_chown, Kill], stop_signal: sigKill, ulimits: {MSGQUEUE: 77}, isolation: Default,
  security_opt: ["no-new-privileges:True"]'
up
docker port app-app-1
inspect '{{json .Config.ExposedPorts}}'
inside 'grep -e CapBnd -e NoNewPrivs /proc/1/status; grep msgqueue /proc/1/limits | tr -s " "'
