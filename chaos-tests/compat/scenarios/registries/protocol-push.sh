# A push mounts layers from other repositories, uploads them if the mount is declined, and skips what the registry has.
# Source: moby TestCrossRepositoryLayerPush, TestPushMultipleTags, TestPushEmptyLayer, TestPushBadTag;
# containerd TestPusherInvalidAuthorizationOnMount.
start_registry --auth token
registry_login
echo one >file && tar c file | quiet docker import - app
push() { quiet docker tag app $REGISTRY/$1 && mentions 'mounted from \w+|already exists|pushed|does not exist' docker push $REGISTRY/$1; }
push first:1
push first:2
push second

echo "== declined mount, with anonymous reads"
registry habits no-mount open-reads
push third
echo "== forbidden mount"
registry fault mount= 9 403
push fourth
registry heal

echo "== all tags, over several pages"
registry habits
head -c 1024 /dev/zero | quiet docker import - $REGISTRY/first:empty
docker push -a $REGISTRY/first | grep -o '^\w*: digest' | sort
quiet docker rmi $REGISTRY/first:{1,2,empty}
quiet docker pull -a $REGISTRY/first
docker images --format '{{.Repository}}:{{.Tag}}' | grep /first: | sort
mentions 'does not exist' docker push $REGISTRY/first:missing
