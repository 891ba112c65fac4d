# A container's edits to resolv.conf and hosts survive a network connect, but not a restart.
# Source: moby, UserModified in libnetwork/internal/resolvconf/resolvconf.go.
. "$COMPAT_DIR/dns.sh"
quiet docker network create net
idle client --hostname box
quiet docker exec client sh -c 'echo nameserver 192.0.2.7 >/etc/resolv.conf; echo 192.0.2.8 mine >>/etc/hosts'
quiet docker exec client sh -c 'echo other >/etc/hostname'
show() {
  enter client
  docker exec client cat /etc/resolv.conf /etc/hostname | settings
  docker exec client grep -e mine -e box /etc/hosts | label | sort
}
quiet docker network connect net client
show
echo == restarted
quiet docker restart -t 0 client
show
