# Podman on a test host. Set `who` (root or rootless), `manager` (cgroupfs or systemd) and `runtime`, and call `prepare`.
dir=$(mktemp -d -p "$HOST_DIR")
prefix=() parent=()

prepare() {
  chmod 755 "$dir"
  cd "$dir"
  mkdir -p conda home/.config
  # The user may be unable to reach the build directory. Podman keeps locks in /dev/shm, and a cache in /var/lib.
  mount --bind "$COMPAT_CACHE/peers/conda" conda
  mount -t tmpfs tmpfs /dev/shm
  [ "$who" != root ] || mount -t tmpfs tmpfs /var/lib
  trap 'umount -l "$dir/conda" /dev/shm; [ "$who" != root ] || umount -l /var/lib' EXIT
  cp "$ORCA" orca-runtime
  cp "$COMPAT_CACHE/images/busybox.tar" .
  cp -r conda/etc/containers home/.config/

  export HOME=$dir/home CONTAINERS_CONF=$dir/containers.conf PODMAN_IGNORE_CGROUPSV1_WARNING=1
  cat >containers.conf <<END
[containers]
log_driver = "k8s-file"
seccomp_profile = "$dir/conda/share/containers/seccomp.json"
default_ulimits = ["nofile=1024:1024", "nproc=1024:1024"]
[network]
network_backend = "netavark"
firewall_driver = "nftables"
network_config_dir = "$HOME/networks"
[engine]
conmon_path = ["$dir/conda/bin/conmon"]
helper_binaries_dir = ["$dir/conda/lib/podman", "/usr/bin"]
cgroup_manager = "$manager"
events_logger = "file"
runtime_supports_json = ["runc", "orca-runtime"]
END

  if [ "$who" = rootless ]; then
    add_user "$HOST_DIR/user"
    chown -R $USER_ID:$USER_ID home
    prefix=($AS_USER env XDG_RUNTIME_DIR=/run/user/$USER_ID)
  elif [ "$manager" = cgroupfs ]; then
    parent=(--cgroup-parent "/${HOST_DIR##*/}")
  fi
}

podman() {
  timeout -k 5 120 "${prefix[@]}" conda/bin/podman --root "$HOME/data" --runroot "$HOME/run" --storage-driver overlay \
    --runtime "$dir/$runtime" "$@"
}
