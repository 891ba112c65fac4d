# A published port survives a second network and a power failure.
# Source: moby/libnetwork#1504.
quiet docker network create nwa; quiet docker network create nwb
box web --restart always -p 8000:80 --network nwb; serve web
quiet docker network connect nwa web; ask lan 10.98.0.1 8000
reboot_host; retry has_state web '{{.State.Status}}' running; serve web; ask lan 10.98.0.1 8000
quiet docker network disconnect nwa web; ask lan 10.98.0.1 8000
