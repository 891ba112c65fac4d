# A static address may be outside the IP range. It must be in the subnet, and free when the container starts.
# Source: moby, TestDockerNetworkConnectPreferredIP.
quiet docker network create --subnet 10.7.0.0/24 --gateway 10.7.0.1 --ip-range 10.7.0.128/25 net
quiet docker run -d --init --name first --network net --ip 10.7.0.9 busybox sleep 300
addresses first
docker inspect -f '{{json .NetworkSettings.Networks.net.IPAMConfig}}' first
status docker run --rm --network net --ip 10.8.0.9 busybox true
fails_with 'already in use' docker run --rm --network net --ip 10.7.0.1 busybox true
status docker create --init --name second --network net --ip 10.7.0.9 busybox sleep 300
fails_with 'already in use' docker start second
quiet docker stop -t 0 first
status docker start second
addresses second
