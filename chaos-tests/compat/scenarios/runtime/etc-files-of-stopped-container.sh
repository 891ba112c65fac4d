# cp reads the /etc/hosts and /etc/hostname of a stopped container.
# Source: moby TestRunMutableNetworkFiles.
quiet docker run --name box -h name --add-host db:10.1.2.3 busybox sh -c 'echo "10.9.9.9 added" >>/etc/hosts'
docker cp box:/etc/hosts - | tar xO | grep -E '^127|db|added'
docker cp box:/etc/hostname - | tar xO
docker cp box:/etc - | tar xO etc/hostname
quiet docker create --name new busybox true
docker cp new:/etc/hosts - | tar xO | wc -c
