# On the default bridge, a link adds a hosts entry and variables for the target's ports and environment.
# Source: moby, daemon/links/links.go and TestLinksEnvs.
. "$COMPAT_DIR/dns.sh"
idle db --hostname pg -e USER=admin -e HOME=/nowhere --expose 5432 --expose 53/udp --expose 7000-7002
idle client --hostname client --link db:my-store --link db -e DB_NAME=mine
enter client
docker exec client env | grep -E '^(MY_STORE_|DB_NAME|DB_PORT=)' | label | sort
docker exec client grep pg /etc/hosts | label | sort
