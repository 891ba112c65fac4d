# When the target of a link restarts with another address, the linking container's hosts file follows.
# Source: moby, TestLinksUpdateOnRestart.
. "$COMPAT_DIR/dns.sh"
idle db --hostname pg
idle client --link db:store
quiet docker stop -t 0 db
idle squatter
quiet docker start db
enter client
docker exec client grep store /etc/hosts | label
