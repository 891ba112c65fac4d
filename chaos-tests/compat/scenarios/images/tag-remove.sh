# Names are normalized and validated, and `rmi` removes a name, an image or nothing.
# Source: moby's integration/image/{tag,remove}_test.go, integration-cli/docker_cli_{rmi,events}_test.go.
touch file
id=$(tar c file | docker import - app)
for name in docker.io/library/app:a index.docker.io/team/app host:5000/app:B_.-1 HOST.example/app '[::1]:5000/app' Team/app a__b/c--d \
  App app:-a app: a//b a___b "app:$(printf %0129d 0)" "app@$id" "${id#*:}" sha256:tag; do
  docker tag app "$name" >&2 && echo "tagged $name" || echo "refused ${name:0:200}"
done
docker inspect -f '{{join .RepoTags "\n"}}' app | sort
for name in "${id:7:12}" "${id:0:19}" "${id:7}" library/app "app:${id:7:12}"; do status docker image inspect "$name"; done
fails_with 'no such image' docker tag missing other

echo '# several repositories'
fails_with 'referenced in multiple repositories' docker rmi "$id"
docker rmi team/app missing app:a
echo "exit $?"
docker rmi -f "$id" | sort -u | cut -d: -f1 | uniq
status docker rmi -f missing

echo '# several tags of one repository'
id=$(tar c file | docker import - app:1)
docker tag app:1 app:2
fails_with 'must be forced' docker rmi "$id"

echo '# in use'
edit_image used true
id=$(docker inspect -f '{{.Id}}' used)
quiet docker run -d --network none --name user used sleep 600
docker tag used other
fails_with 'cannot be forced' docker rmi "$id"
docker rmi other
fails_with 'is using its referenced image' docker rmi used
fails_with 'cannot be forced' docker rmi -f "$id"
docker rmi -f used
docker ps --format '{{.Image}}' | sed "s/${id:7:12}/SHORT_ID/"
quiet docker kill user
quiet docker wait user
fails_with 'being used by stopped container' docker rmi "$id"
status docker rmi -f "$id"
status docker start user
quiet docker create --name other busybox true

echo '# events'
since=$(date +%s.%N)
tar c file | quiet docker import -m observed - observed
quiet docker tag observed observed:2
quiet docker save -o saved.tar observed:2
quiet docker rmi observed observed:2
quiet docker load -i saved.tar
quiet docker commit other committed
events_since "$since" -f type=image --format '{{.Action}} {{.Actor.ID}} {{json .Actor.Attributes}}'
