# A macvlan network can have several subnets. They are used in order, and a static address selects its subnet.
# Source: moby, TestDockerNetworkMacvlan.
quiet docker network create -d macvlan -o parent=eth0 --subnet 10.7.0.0/30 --subnet 10.8.0.0/24 lan
subnets lan | tr ' ' '\n' | sort
quiet docker run -d --init --name fixed --network lan --ip 10.8.0.9 busybox sleep 300
quiet docker run -d --init --name other --network lan --ip 10.7.0.2 busybox sleep 300
quiet docker run -d --init --name next --network lan busybox sleep 300
addresses fixed other next
docker exec fixed ip route | awk '{ print $1, $2, $3 }'
