# A service stores the credentials of --with-registry-auth. Later updates reuse them, and new ones restart no task.
# Source: moby's daemon/cluster/services.go (UpdateService), and swarmkit's IsTaskDirty, which ignores PullOptions.
init_swarm
repo=127.0.0.1:5011/app

login() {
  htpasswd -Bbn -C 4 alice "$1" >users
  retry docker login -u alice -p "$1" 127.0.0.1:5011
}
runs() { [ "$(docker ps -f name=^private --format '{{.Label "version"}}')" = "$1" ]; }
settled() { [ "$(docker service inspect -f '{{.UpdateStatus.State}}' private)" = completed ]; }
update() { retry docker service update -d "$@" private; }
tasks() { docker service ps -q private | wc -l; }

touch users
cat >registry.yml <<END
version: 0.1
storage: {inmemory: {}}
http: {addr: "127.0.0.1:5011"}
auth: {htpasswd: {realm: test, path: $PWD/users}}
END
docker-registry serve registry.yml >/dev/null 2>&1 &
trap 'docker logout 127.0.0.1:5011 >&2' EXIT
login first-password
for version in 1 2 3; do
  quiet docker import -c "LABEL version=$version" "$COMPAT_CACHE/images/busybox.tar" $repo:$version
  quiet docker push -q $repo:$version
  quiet docker rmi $repo:$version
done

quiet docker service create -d --name private --with-registry-auth --no-resolve-image --stop-signal KILL \
  --update-monitor 1ms $repo:1 sleep 999
retry runs 1 && echo "an unresolved tag runs"

quiet docker logout 127.0.0.1:5011
update --image $repo:2
retry runs 2 && echo "an update without credentials runs"
retry settled

login second-password
update --with-registry-auth
quiet docker logout 127.0.0.1:5011
echo "passwords in inspect: $(docker service inspect private | grep -c password)"

update --image $repo:3
retry runs 3 && echo "the new credentials are used"
echo "tasks: $(tasks)"
