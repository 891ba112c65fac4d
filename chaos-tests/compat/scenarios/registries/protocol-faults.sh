# Layer transfers outlast passing faults. Corrupt content and a registry that is not there are errors.
# Source: containerd TestFetcherOpen, TestDockerFetcherOpen, TestPusherErrReset; moby TestPullFailsWithAlteredLayer.
start_registry --profile hub
registry_login
for fault in 522 cut; do
  registry fault "GET /cdn/$(registry seed app-$fault)" 1 $fault
  echo "pull, $fault: $(status docker pull $REGISTRY/app-$fault)"
done

for fault in 502 404; do
  echo $fault >file && tar c file | quiet docker import - $REGISTRY/up
  registry fault 'PUT .*/uploads/' 1 $fault
  echo "push, $fault: $(status docker push $REGISTRY/up)"
done

registry fault "GET /cdn/$(registry seed corrupt)" 9 corrupt
status docker pull $REGISTRY/corrupt
docker images -q $REGISTRY/corrupt
fails_with 'connection refused' docker pull 127.0.0.1:1/app
