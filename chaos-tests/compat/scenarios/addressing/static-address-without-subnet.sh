# Docker 26 accepts a static address only on a network that was created with --subnet.
# Source: moby, TestDockerNetworkUnsupportedRequiredIP.
reset_daemon
quiet docker network create net
status docker run --rm --network net --ip 172.18.0.9 busybox true
