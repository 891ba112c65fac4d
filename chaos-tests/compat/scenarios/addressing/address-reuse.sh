# A container has an address only while it runs. Each start takes the lowest free address.
# Source: moby, TestDockerNetworkInspectCreatedContainer.
quiet docker network create --subnet 10.7.0.0/24 --gateway 10.7.0.1 net
quiet docker create --init --name late --network net busybox sleep 300
quiet docker run -d --init --name one --network net busybox sleep 300
quiet docker run -d --init --name two --network net busybox sleep 300
addresses late one two
quiet docker stop -t 0 one
quiet docker start late
addresses late one two
quiet docker start one
quiet docker restart -t 0 two
addresses late one two
