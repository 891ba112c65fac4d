# Docker creates a bridge whose subnet contains the host's default gateway.
# Source: moby, requestPoolHelper in libnetwork/network.go.
status docker network create --subnet 10.98.0.128/25 upper
