# Networks keep their subnets when the daemon restarts, even if the pools change. The default network follows them.
# Source: moby, TestDaemonRestartWithExistingNetwork.
reset_daemon
quiet docker network create first
stop_daemon
start_daemon
subnets bridge first
stop_daemon
start_daemon --default-address-pool base=10.30.0.0/16,size=24
quiet docker network create second
subnets bridge first second
