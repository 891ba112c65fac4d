# --bridge names the bridge of the default network, and no other network can use that name.
# Source: https://docs.docker.com/reference/cli/dockerd/
reset_daemon --bridge docker0
box one
ip -o -4 address show docker0 | awk '{ print $4 }'
status docker network create -o com.docker.network.bridge.name=docker0 again
