# Login, push, pull and their errors work with the habits of each well-known registry.
# Source: containerd TestBasicResolver, TestAnonymousTokenResolver, TestBasicAuthTokenResolver, TestMissingBasicAuthResolver.
port=5000
for profile in hub ghcr ecr quay harbor artifactory; do
  echo "== $profile"
  start_registry $((port++)) --profile $profile --seed public --seed private
  status docker pull $REGISTRY/public
  status docker pull $REGISTRY/private

  registry_login
  name=$REGISTRY/private:1
  echo $profile >file
  id=$(tar c file | docker import - $name)
  pushed=$(docker push $name | grep -o 'sha256:[0-9a-f]*')
  quiet docker rmi $name
  quiet docker pull $name
  [ "$(docker inspect -f '{{.Id}} {{index .RepoDigests 0}}' $name)" = "$id $REGISTRY/private@$pushed" ] && echo "same image"
  mentions 'pull access denied|manifest unknown|name unknown' docker pull $REGISTRY/missing

  quiet docker tag $name $REGISTRY/private
  mentions immutable docker push $REGISTRY/private
done
