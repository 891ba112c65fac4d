# Prints facts about a server as KEY=VALUE lines. Runs as root, and changes nothing.
echo "system=$(uname -s)"
echo "hostname=$(uname -n)"
echo "architecture=$(uname -m)"
echo "time=$(date +%s)"

# Cloned servers share a machine ID, and system containers a boot ID.
echo "machine=$(cat /proc/sys/kernel/random/boot_id) $(readlink /proc/self/ns/net)"

[ ! -d /run/systemd/system ] || echo "service=$(systemctl is-active orca.service)"
[ ! -e /var/lib/orca/swarm/node.json ] || echo "joined=yes"
for path in /var/lib/orca/containers/* /var/lib/orca/volumes/*/_data; do
    [ ! -e "$path" ] || echo "data=yes"
done

# Without the package's unit, /usr/bin/orca is GNOME's screen reader.
if [ -x /usr/bin/orca ] && [ -e /lib/systemd/system/orca.service ]; then
  echo "program=/usr/bin/orca"
elif [ -x /usr/local/bin/orca ]; then
  echo "program=/usr/local/bin/orca"
fi
