# cAdvisor, with the mounts of its README, reports a container. Mounts of /var/lib/docker show logs and volumes.
program_image cadvisor "$TOOLS/debian/usr/bin/cadvisor"
id=$(docker run -d --init --name shop -l team=sales -v data:/data busybox \
  sh -c 'head -c 3000000 /dev/urandom >/file; echo kept >/data/file; echo ready; sleep 9999')
retry prints ready docker logs shop

docker run -d --name cadvisor --privileged --cgroupns host -p 8080:8080 -v /:/rootfs:ro -v /sys:/sys:ro \
  -v /var/run/docker.sock:/var/run/docker.sock -v /var/lib/docker/:/var/lib/docker:ro \
  cadvisor -logtostderr -docker_only -listen_ip 0.0.0.0 -port 8080
trap 'docker logs --tail 20 cadvisor' EXIT

report() { curl -sf -m 5 http://10.98.0.1:8080/api/v1.3/docker/shop | jq -r ".[] | $1"; }
retry prints sales report .spec.labels.team
retry prints true report '.stats[-1].memory.usage > 0'
retry prints 3 report '.stats[-1].filesystem[0].usage / 1000000 | floor'

# mounted PATH SCRIPT: runs the script in a bind mount of PATH.
mounted() { docker run --rm --mount "type=bind,src=$1,dst=/mnt" -w /mnt busybox sh -c "$2"; }
prints "$id/$id-json.log" mounted /var/lib/docker/containers "echo $id/*log"
prints kept mounted /var/lib/docker/volumes 'cat data/_data/file'
rejects 'Read-only' mounted /var/lib/docker 'touch file'

docker rename shop store
mounted /var/lib/docker/containers "cat $id/config.v2.json" | prints /store jq -r .Name
docker rm -f store
mounted /var/lib/docker "test ! -e overlay2/$id"
