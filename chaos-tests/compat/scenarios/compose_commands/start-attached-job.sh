# `docker start -a` runs a finished job again, with all its output and its exit code.
# Source: the project of docker/compose#12098.
. "$COMPAT_DIR/compose.sh"
services <<'X'
  job: {image: busybox, command: "sh -c 'echo migrated; exit 3'", network_mode: none}
X
compose up
for _ in 1 2 3; do
  docker start -a app-job-1
  echo "exit $?"
done
states
