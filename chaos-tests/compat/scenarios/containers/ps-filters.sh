# `ps` filters by name, ID, label, state, exit code and age.
# Source: the TestPsListContainersFilter tests in moby's integration-cli.
docker run --name first --network none -l tier=db -l on= busybox sh -c 'exit 3'
quiet docker run -d --name second --network none -l tier=web busybox sleep 300
id=$(docker create --name third busybox)
list() { echo "ps $*: $(docker ps --format '{{.Names}}' "$@" | xargs; echo "exit ${PIPESTATUS[0]}")" | xargs | sed "s/${id:0:12}/ID/"; }
for filter in name=ir 'name=^/s' 'name=d$' id="${id:0:12}" label=tier label=tier=web label=tier= label=on= exited=3 exited=0 \
  before=third since=first since=missing status=nosuch exited=x nosuch=x is-task=false health=none; do
  list -a -f "$filter"
done
list -f status=created -f status=exited
list -f exited=3
list -f before=third
list -a -f label=tier -f label=on
list -a -f name=first -f name=third
list -n 2
list -l -f label=tier
