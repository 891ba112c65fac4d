# Settings that cannot have an effect do not fail a container.
# Source: moby's nat.ParsePortRange, verifyPlatformContainerResources and macvlan driver.
status quiet docker run --rm --expose 0 --cpu-count 2 --cpu-percent 50 busybox true

ip link add lan7 type veth peer name far7
trap 'ip link del lan7' EXIT
ip link set lan7 up
quiet docker network create -d macvlan --subnet 192.0.2.0/24 -o parent=lan7 lan
for name in first second; do
  status quiet docker run -d --name "$name" --network lan -p 8053:53 busybox sleep 1000
  docker port "$name"
done
quiet docker rm -f first second
quiet docker network rm lan
