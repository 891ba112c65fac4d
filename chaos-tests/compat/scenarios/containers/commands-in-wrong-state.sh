# Commands succeed or fail depending on the container's state.
# Source: TestKillStoppedContainer and TestRemoveContainerRunning in moby's integration/container.
try() { for command; do echo "$command: $(status docker $command)"; done; }
quiet docker create --name box --network none --init busybox sleep 300
echo created
try 'stop box' 'kill box' 'pause box' 'unpause box' 'exec box true' 'top box' 'attach box' 'logs box' 'wait box' 'port box'
quiet docker start box
echo running
try 'start box' 'unpause box' 'rm box' 'kill -s NOSUCH box' 'kill -s 0 box' 'stop -s NOSUCH box' 'pause box'
echo paused
try 'pause box' 'start box' 'exec box true' 'attach box' 'rm box' 'top box' 'rm -f box'
echo removed
try 'rm box' 'rm -f box' 'stop box' 'start box' 'wait box' 'logs box' 'inspect box' 'rename box other'
