# A restart policy that `update` sets applies to the current run.
# Source: TestUpdateRestartPolicy in moby's integration/container.
quiet docker run -d --name box --network none busybox sh -c 'until [ -e /go ]; do sleep 0.1; done; exit 1'
docker update --restart on-failure:2 box
docker exec -d box touch /go
retry has_state box '{{.State.Status}}' exited
docker inspect -f '{{.RestartCount}} {{json .HostConfig.RestartPolicy}}' box
docker update --restart always box
docker inspect -f '{{.State.Status}} {{json .HostConfig.RestartPolicy}}' box
