# A config-only network holds the subnets and options of the networks that name it. Nothing can join it, and it stays
# while they exist.
# Source: moby, TestNetworkConfig in libnetwork.
trap 'docker network rm settings spare >&2' EXIT
show() {
  docker network inspect "$@" -f '{{.Name}} {{.Driver}} {{.Scope}} {{.ConfigOnly}} from={{.ConfigFrom.Network}}
  {{range .IPAM.Config}}{{.Subnet}} {{end}}{{json .Options}} {{json .Labels}} internal={{.Internal}}'
}

quiet docker network create --config-only --subnet 10.56.0.0/24 --ip-range 10.56.0.64/26 --gateway 10.56.0.9 \
  -o parent=eth0 --label site=a settings
quiet docker network create --config-only -d macvlan --subnet 10.56.0.0/24 -o parent=absent0 spare
quiet docker network create -d macvlan --config-from settings office
show settings spare office
box one --network office
addresses one

echo "Rejected:"
status docker run --rm --network settings busybox true
status docker network connect settings one
for flags in "--config-only --internal" "--config-only --attachable" "--config-only --config-from spare" \
  "--config-from absent" "--config-from office" "--config-from spare --subnet 10.57.0.0/24" \
  "--config-from spare -o a=b" "--scope swarm"; do
  echo "$flags: $(status docker network create $flags bad)"
done
fails_with "is in use" docker network rm settings

quiet docker rm -f one
docker network prune -f
docker network ls -f type=custom --format '{{.Name}} {{.Driver}} {{.Scope}}' | grep -v gwbridge
