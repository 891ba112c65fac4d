# Names that differ only in letter case, and a service name with a dot.
# Source: SwarmKit, manager/controlapi/common.go and the name indexes of manager/state/store.
init_swarm
for name in web WEB a.b; do status docker service create -d --no-resolve-image --replicas 0 --name $name busybox; done
for name in key KEY; do status docker secret create $name - <<<data; done
status docker secret inspect Key
