# Inconsistent addressing options are rejected, and no network is created.
# Source: moby, TestDockerNetworkIPAMInvalidCombinations.
try() { echo "$* -> $(status docker network create "$@" bad)"; }
try --subnet 10.7.0.0
try --subnet 10.7.0.0/33
try --gateway 10.7.0.1
try --ip-range 10.7.0.0/24
try --subnet 10.7.0.0/16 --ip-range 10.8.0.0/24
try --subnet 10.7.0.0/24 --ip-range 10.7.0.0/16
try --subnet 10.7.0.0/16 --gateway 10.8.0.1
try --subnet 10.7.0.0/16 --gateway 10.7.0.1 --gateway 10.7.0.2
try --subnet 10.7.0.0/16 --aux-address a=10.8.0.1
try --subnet 10.7.0.0/16 --aux-address a=10.7.0.1
try --subnet 10.7.0.0/16 --subnet 10.7.1.0/24
try --subnet 10.7.0.0/24 --subnet 10.8.0.0/24
docker network ls --filter type=custom -q
