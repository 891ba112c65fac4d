# The attributes for the process reach the container.
# Source: https://docs.docker.com/reference/compose-file/services/.
. "$COMPAT_DIR/scenarios/compose_file/functions.bash"
printf 'FROM_FILE=1\nBOTH=file\n' >app.env
service 'network_mode: none, user: "1000:2000", group_add: [77, "88"], working_dir: /tmp, env_file: app.env,
  environment: {BOTH: inline, EMPTY: "", UNSET: }, hostname: box, domainname: example.test, oom_score_adj: 300,
  ulimits: {msgqueue: {soft: 100, hard: 200}, core: 0}, entrypoint: [env]'
up
inside 'id -u; id -G; pwd; env | grep -E "^(FROM_FILE|BOTH|EMPTY|UNSET)=" | sort; hostname; grep -e msgqueue -e core /proc/1/limits | tr -s " "
  cat /proc/sys/kernel/domainname /proc/1/oom_score_adj'
