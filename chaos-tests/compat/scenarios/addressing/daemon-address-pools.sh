# --default-address-pool replaces the pools, for the default network, `network create` and Compose alike.
# Source: moby, TestDaemonDefaultNetworkPools.
reset_daemon --default-address-pool base=10.30.0.0/23,size=24 --default-address-pool base=10.40.0.0/16,size=26
quiet docker network create first
quiet docker network create second
echo 'services: { web: { image: busybox, command: "true" } }' >compose.yaml
quiet docker compose create
subnets bridge first second app_default
