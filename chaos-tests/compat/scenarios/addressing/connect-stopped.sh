# A stopped container can be connected and disconnected, even from a network that no longer exists.
# Source: moby, TestDockerNetworkConnectDisconnectToStoppedContainer and TestDockerNetworkDisconnectContainerNonexistingNetwork.
quiet docker network create --subnet 10.7.0.0/24 --gateway 10.7.0.1 kept
quiet docker network create gone
quiet docker create --init --name box busybox sleep 300
quiet docker network connect kept box
quiet docker network connect gone box
addresses box
status docker network rm gone
fails_with 'not found' docker start box
status docker network disconnect gone box
quiet docker start box
addresses box
