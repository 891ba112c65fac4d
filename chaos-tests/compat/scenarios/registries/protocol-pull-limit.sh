# An unchanged image costs no GET of a manifest, which Docker Hub counts. A registry that cannot answer HEAD still works.
# Source: moby distribution TestManifestStore; containers/image#1078, containerd#3238, distribution#1485.
start_registry --profile hub
# The daemon may remember the manifests of other scenarios.
for repository in app other; do quiet registry seed $repository "limited $repository"; done
name=$REGISTRY/app
counted() { echo "$1: $(registry_requests | grep -cE '^GET \S+/manifests/\S+ (200|429)')"; }
text() { docker inspect -f '{{.Config.Labels.text}}' $name; }

quiet docker pull $name
counted first
registry pull-limit 0
mentions 'up to date' docker pull $name
quiet docker pull "$(docker inspect -f '{{index .RepoDigests 0}}' $name)"
quiet docker create --pull always $name true
echo "services: {app: {image: '$name'}}" >compose.yml
quiet docker compose pull
counted unchanged

# A restart empties any cache in memory.
stop_daemon
start_daemon
quiet docker image prune -f
quiet docker pull $name
counted "after a restart"
fails_with toomanyrequests docker pull $REGISTRY/other
counted "over the limit"

for habit in "" no-head no-digest; do
  registry habits anonymous-pull $habit
  quiet registry seed app "moved-$habit"
  quiet docker pull $name
  text
done

echo "a stored image does not replace the permission to pull it"
registry habits
status docker pull $name
