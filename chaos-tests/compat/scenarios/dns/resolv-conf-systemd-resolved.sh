# With systemd-resolved, the default bridge gets the stub's upstream servers. Other networks use the stub.
# Source: moby, Path in libnetwork/internal/resolvconf/resolvconf_path.go.
. "$COMPAT_DIR/dns.sh"
mkdir -p /run/systemd/resolve
trap 'rm -r /run/systemd' EXIT
printf 'nameserver 10.98.0.254\nsearch upstream.test\n' >/run/systemd/resolve/resolv.conf
printf 'nameserver 127.0.0.53\noptions edns0 trust-ad\nsearch .\n' >/etc/resolv.conf
# dockerd detects systemd-resolved at startup.
stop_daemon
start_daemon
quiet docker network create net
for network in bridge net host; do
  echo "== $network"
  docker run --rm --network $network busybox cat /etc/resolv.conf | settings
done
# The runner restarts the daemon before it restores this file.
echo 'nameserver 10.98.0.254' >/etc/resolv.conf
