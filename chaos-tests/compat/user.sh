# An ordinary user for the rootless tests and benchmarks. Use it only in a private mount namespace or a guest.

USER_ID=4321
FIRST_SUBORDINATE_ID=500000
# The prefix of a command that runs as the user.
AS_USER="setpriv --reuid=$USER_ID --regid=$USER_ID --clear-groups"

# add_user HOME: creates the user `tester` by mounting over the user databases. The host must have its own /run.
add_user() {
  [ ! -d /run/tester ] || return 0
  mkdir -p /run/tester /run/user /dev/net
  install -d -m 700 -o $USER_ID -g $USER_ID "$1" /run/user/$USER_ID

  echo "tester:*:$USER_ID:$USER_ID::$1:/bin/bash" | cat - /etc/passwd >/run/tester/passwd
  echo "tester:*:$USER_ID:" | cat - /etc/group >/run/tester/group
  echo "tester:$FIRST_SUBORDINATE_ID:65536" | tee /run/tester/subuid >/run/tester/subgid
  for database in passwd group subuid subgid; do mount --bind /run/tester/$database /etc/$database || return; done

  # Without udev, only root can open this device, which pasta needs.
  mount -t tmpfs -o mode=755 tmpfs /dev/net && mknod -m 666 /dev/net/tun c 10 200 && mount --make-rshared /
}
