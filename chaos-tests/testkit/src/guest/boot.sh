# Runs as PID 1 of new namespaces, in the directory of the disk, and becomes the guest's systemd.
# Each line of the file `cgroups` has a hierarchy's mount point, the guest's cgroup in it, and its v1 controllers.
set -eu

# Standard input is closed once eth0 is connected to the switch. No host has the gateway's address.
cat
exec </dev/null
ip link set lo up
ip route add default via 10.77.0.254

mount -o loop disk root
cd root

# The kernel is shared, so only the settings of the network namespace are writable.
mount -t proc proc proc
mount --bind proc/sys proc/sys
mount --bind proc/sys/net proc/sys/net
mount -o remount,bind,ro proc/sys
mount -t sysfs sysfs sys
mount -o remount,bind,ro sys

mount -t tmpfs -o mode=755 tmpfs sys/fs/cgroup
while read -r target _ controllers; do
  mkdir -p ".$target"
  case $controllers in
    '') mount -t cgroup2 -o "$(findmnt -fno FS-OPTIONS "$target")" cgroup2 ".$target" ;;
    *) mount -t cgroup -o "$controllers" cgroup ".$target" ;;
  esac
done <../cgroups

mount -t tmpfs -o mode=755 tmpfs dev
cp -a --parents /dev/null /dev/zero /dev/full /dev/random /dev/urandom /dev/tty /dev/net/tun .
mkdir dev/pts
mount -t devpts -o newinstance,ptmxmode=666 devpts dev/pts
ln -s pts/ptmx dev/ptmx

pivot_root . mnt
umount --lazy /mnt
mount --make-rshared /
exec env -i container=orca-test setpriv --bounding-set=-sys_boot,-sys_module,-sys_rawio,-sys_time,-syslog /sbin/init
