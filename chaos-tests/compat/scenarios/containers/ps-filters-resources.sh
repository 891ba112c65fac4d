# `ps` filters by image, volume, network and port.
# Source: TestPsListContainersFilterAncestorImage, TestPsShowMounts and TestPsListContainersFilterPorts in moby's integration-cli.
quiet docker network create net
quiet docker run -d --name web --network net -v data:/data -p 8080:80 --expose 53/udp busybox sleep 300
quiet docker commit web child
quiet docker create --name idle -v "$PWD:/src" -p 8081:81 child
for filter in ancestor=busybox ancestor=child:latest ancestor=missing volume=data volume=/src "volume=$PWD" network=net \
  network=bridge publish=8080 publish=80 publish=8000-8090/tcp expose=80 expose=53 expose=53/udp expose=81 publish=1:2; do
  echo "$filter: $(docker ps -a --format '{{.Names}}' -f "$filter" | xargs; echo "exit ${PIPESTATUS[0]}")" | xargs
done
