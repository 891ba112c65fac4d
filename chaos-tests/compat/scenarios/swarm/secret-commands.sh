# Secrets and configs are created, listed, found and removed in the same way.
# Sources: moby, integration/{secret,config} and TestSwarmClusterEventsSecret; docker/cli, {secret,config}/*_test.go.
. "$COMPAT_DIR/swarm.sh"
init_swarm
echo data >file
for kind in secret config; do
  start=$(date +%s.%N)
  show $kind create -l tier=front -l bare key10 file
  show $kind create key9 - <file
  fails_with 'already exists' docker $kind create key10 file
  for arguments in 'a/b file' 'empty /dev/null' 'lost missing' alone; do show $kind create $arguments; done
  show $kind ls | tr -s ' '
  show $kind ls --format '{{.Name}} {{.Label "tier"}}' -f name=key
  show $kind ls --format json -f name=key9
  show $kind ls -q -f label=tier=front
  show $kind inspect --pretty key10 key9
  show $kind inspect -f '{{json .Spec}}' key9
  show $kind inspect missing

  version=$(fields /${kind}s/key9 Version.Index)
  http POST /${kind}s/create '{"Name":"key9","Data":"eA=="}'
  http POST "/${kind}s/key9/update?version=$version" '{"Name":"key9","Data":"eA=="}'
  http POST "/${kind}s/key9/update?version=$version" '{"Name":"other"}'
  http POST "/${kind}s/key9/update?version=$version" '{"Name":"key9","Labels":{"a":"1"}}'

  # A full ID has priority over a name.
  id=$(docker $kind inspect -f '{{.ID}}' key10)
  quiet docker $kind create "$id" file
  show $kind rm "$id" missing key9
  show $kind ls --format '{{.Name}}'
  events_since "$start" -f $kind=key9 --format '{{.Scope}} {{.Type}} {{.Action}} {{.Actor.Attributes.name}}'
done
quiet docker config create text file
show config inspect -f '{{printf "%s" .Spec.Data}}' text
