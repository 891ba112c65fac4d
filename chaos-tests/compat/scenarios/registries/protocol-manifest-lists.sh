# A manifest list can be created from images in other repositories, annotated, pushed and pulled.
# Source: docker/cli TestManifestCreateAmend, TestManifestCreateRefuseAmend, TestManifestAnnotate, TestManifestPush, TestRmManifestNotCreated.
start_registry --auth token
registry_login
list=$REGISTRY/list
for name in one two; do
  echo $name >file && tar c file | quiet docker import -c "LABEL text=$name" - $REGISTRY/$name
  quiet docker push $REGISTRY/$name
done

status docker manifest create --insecure $list $REGISTRY/missing
docker manifest create --insecure $list $REGISTRY/one
status docker manifest create --insecure $list $REGISTRY/two
quiet docker manifest create --insecure --amend $list $REGISTRY/two
quiet docker manifest annotate --arch arm --variant v7 $list $REGISTRY/two
quiet docker manifest push --insecure --purge $list
status docker manifest rm $list

docker manifest inspect --insecure $list | jq -cS '.manifests[1].platform'
quiet docker pull $list
docker inspect -f '{{.Config.Labels.text}}' $list
