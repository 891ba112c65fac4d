# shellcheck shell=bash
# The emulated machines `one` and `two`, on a switch that also has the laptop. The functions run in the laptop's home.

declare -A NUMBER=([one]=1 [two]=2)
LAPTOP=10.77.0.200
# No host has this address.
GATEWAY=10.77.0.254

address() { echo "10.77.0.${NUMBER[$1]}"; }

# on MACHINE SCRIPT: runs the script as root. It ends at the first command that fails.
on() { timeout 900 ssh -n -o ConnectTimeout=120 "root@$1" "set -e; $2"; }

create_switch() {
  ip link set lo up
  ip link add switch address 02:77:00:00:00:00 type bridge
  ip address add "$LAPTOP/24" dev switch
  ip link set switch up
}

# configure_uplink ROOT ADDRESS: gives the address to NetworkManager if the server has it, or else to systemd-networkd.
configure_uplink() {
  if [ -d "$1/etc/NetworkManager/system-connections" ]; then
    printf '%s\n' '[connection]' id=uplink type=ethernet '[match]' driver=virtio_net \
      '[ipv4]' method=manual "address1=$2/24,$GATEWAY" '[ipv6]' method=link-local |
      install -m 600 /dev/stdin "$1/etc/NetworkManager/system-connections/uplink.nmconnection"
  else
    printf '%s\n' '[Match]' Driver=virtio_net '[Network]' "Address=$2/24" "Gateway=$GATEWAY" |
      install -m 644 /dev/stdin "$1/etc/systemd/network/uplink.network"
  fi
}

# create_machine MACHINE ARCHIVE: writes the machine's disk, and connects its cable.
create_machine() {
  local root=$1.root home
  mkdir "$root"
  tar --numeric-owner -C "$root" -xf "$2"
  cp "$root"/boot/vmlinuz-* vmlinuz

  echo "$1" >"$root/etc/hostname"
  echo "127.0.0.1 localhost $1" >"$root/etc/hosts"
  configure_uplink "$root" "$(address "$1")"
  for home in root home/alice; do install -D -m 644 key.pub "$root/$home/.ssh/authorized_keys"; done
  systemctl --quiet --root "$root" mask getty.target timers.target e2scrub_reap.service
  # Otherwise nearly every login would start the user's systemd again.
  echo UserStopDelaySec=infinity >>"$root/etc/systemd/logind.conf"

  truncate -s 16G "$1.disk"
  mkfs.ext4 -q -d "$root" "$1.disk"
  rm -rf "$root"

  ip tuntap add dev "$1" mode tap
  ip link set dev "$1" master switch up
}

power_on() {
  # With fixed addresses, QEMU translates a program once instead of at every start. Westmere has no AVX to emulate.
  local emulation='norandmaps mitigations=off init_on_alloc=0 cryptomgr.notests no_timer_check'
  qemu-system-x86_64 -M q35 -accel tcg -cpu Westmere -m 1536 -nodefaults -no-user-config -display none \
    -daemonize -pidfile "$1.pid" -chardev "file,id=console,path=$LOGS/$1.console,append=on" -serial chardev:console \
    -kernel vmlinuz -append "console=ttyS0 root=/dev/nvme0n1 rw rootwait systemd.default_timeout_start_sec=900 $emulation" \
    -drive "file=$1.disk,format=raw,if=none,id=disk,cache=unsafe" -device nvme,drive=disk,serial=1 \
    -netdev "tap,id=lan,ifname=$1,script=no,downscript=no" \
    -device "virtio-net-pci,netdev=lan,romfile=,mac=02:77:00:00:00:0${NUMBER[$1]}"
}

cut_power() { kill -KILL "$(<"$1.pid")"; }
