# The test host and its daemon. Sourced by `run` and by every scenario, inside the host's namespaces.
#
# ENGINE is `docker` or `orca`, and HOST_DIR holds the daemon's state, socket and log.
# MODE is `runtime` if dockerd uses `orca runtime`, and `rootless` if an ordinary user runs Orca's daemon.

# Succeeds in the virtual machine of cgroup-v2/run, where the daemon is a service.
has_systemd() { [ "${HOST_INIT:-}" = systemd ]; }

# Installs Orca's own unit. The scenarios choose the daemon's flags, and when it starts.
install_unit() {
  mkdir /run/systemd/system/orca.service.d
  "$ORCA" daemon install --print >/run/systemd/system/orca.service
  printf '%s\n' '[Service]' ExecStart= "ExecStart=/bin/bash $HOST_DIR/daemon.sh" Restart=no TimeoutStartSec=200 \
    "StandardOutput=append:$HOST_DIR/daemon.log" >/run/systemd/system/orca.service.d/test.conf
  systemctl daemon-reload
}

# Gives new namespaces their own /run and /sys.
mount_run_and_sys() {
  mount -t tmpfs tmpfs /run
  # sysfs shows the interfaces of the network namespace that mounted it.
  mkdir "$HOST_DIR/cgroup"
  mount --rbind /sys/fs/cgroup "$HOST_DIR/cgroup"
  mount -t sysfs sysfs /sys
  mount --move "$HOST_DIR/cgroup" /sys/fs/cgroup
}

# Configures the new namespaces or the VM as a host at 10.98.0.1, on a LAN whose router and DNS server is 10.98.0.254.
create_host() {
  hostname testhost
  if has_systemd; then install_unit; else mount_run_and_sys; fi
  printf 'nameserver 10.98.0.254\n' >"$HOST_DIR/resolv.conf"
  mount --bind "$HOST_DIR/resolv.conf" /etc/resolv.conf
  printf '127.0.0.1\tlocalhost\n10.98.0.1\ttesthost\n' >"$HOST_DIR/hosts"
  mount --bind "$HOST_DIR/hosts" /etc/hosts

  ip netns add lan
  ip link add eth0 type veth peer name eth0 netns lan
  ip address add 10.98.0.1/24 dev eth0
  ip -n lan address add 10.98.0.254/24 dev eth0
  for link in lo eth0; do ip link set $link up && ip -n lan link set $link up; done
  ip route add default via 10.98.0.254
}

# Prepares the host for a rootless daemon, which may use low ports and send pings.
allow_rootless() {
  add_user "$HOST_DIR/user"
  mkdir "$HOST_DIR/files"
  echo 0 >/proc/sys/net/ipv4/ip_unprivileged_port_start
  echo "$USER_ID $USER_ID" >/proc/sys/net/ipv4/ping_group_range

  # The user may be unable to reach the build directory.
  cp "$ORCA" "$HOST_DIR/orca"
  ORCA=$HOST_DIR/orca
}

# start_daemon [FLAG...]: starts the daemon and waits until it responds.
start_daemon() {
  local command
  if [ "$ENGINE" = docker ]; then
    echo '{}' >"$HOST_DIR/daemon.json"
    command=(dockerd --config-file "$HOST_DIR/daemon.json" --data-root "$HOST_DIR/data" --exec-root /run/docker
      --pidfile /run/docker.pid --host "$DOCKER_HOST" --cgroup-parent "/${HOST_DIR##*/}"
      --default-ulimit nofile=1024:4096)
  else
    command=(env ORCA_NO_DEMO_IMAGE="${ORCA_NO_DEMO_IMAGE:-true}" "$ORCA" daemon --data-dir "$HOST_DIR/data" --run-dir /run/orca)
  fi
  case ${MODE:-} in
    runtime) command+=(--add-runtime "orca=$HOST_DIR/orca-runtime" --default-runtime orca) ;;
    rootless)
      install -d -m 700 -o $USER_ID -g $USER_ID "$HOST_DIR/data" /run/orca
      # The scenarios put certificates into /etc/docker.
      command=("$COMPAT_DIR/map-owners" "$HOST_DIR/files" $USER_ID $FIRST_SUBORDINATE_ID $AS_USER
        env HOME="$HOST_DIR/user" XDG_RUNTIME_DIR=/run/user/$USER_ID XDG_CONFIG_HOME=/etc "${command[@]}")
      ;;
  esac
  if has_systemd; then
    echo "echo \$\$ >$HOST_DIR/daemon.pid; exec ${command[*]@Q} ${*@Q}" >"$HOST_DIR/daemon.sh"
    # systemd may not have noticed yet that the previous daemon has exited.
    systemctl restart orca || { tail "$HOST_DIR/daemon.log" >&2; return 1; }
  else
    # The subshell makes the daemon a child of PID 1, so that a scenario's `wait` does not wait for it.
    (cd / && { setsid "${command[@]}" "$@" >>"$HOST_DIR/daemon.log" 2>&1 </dev/null & echo $! >"$HOST_DIR/daemon.pid"; })
  fi
  retry docker ps || { tail "$HOST_DIR/daemon.log" >&2; return 1; }
}

# stop_daemon [SIGNAL]: stops the daemon and waits until it has exited.
stop_daemon() {
  local pid
  pid=$(cat "$HOST_DIR/daemon.pid")
  touch "$HOST_DIR/daemon.changed"
  kill "-${1:-TERM}" "$pid" 2>/dev/null || return 0
  retry sh -c "! grep -qs '^State:.[^Z]' /proc/$pid/status"
}

# reset_daemon [FLAG...]: restarts a daemon without containers as if it had never had a network. Otherwise dockerd 26
# keeps the address of docker0, and continues in its address pools after the last subnet that it chose.
reset_daemon() {
  stop_daemon
  if [ "$ENGINE" = docker ]; then
    ip link delete docker0 2>/dev/null
    rm -rf "$HOST_DIR/data/network"
  fi
  start_daemon "$@"
}

# retry COMMAND...: runs the command silently until it succeeds. Fails after 60 seconds.
retry() {
  local deadline=$((SECONDS + 60))
  until "$@" >/dev/null 2>&1; do
    if ((SECONDS > deadline)); then
      echo "timed out waiting for: $*"
      return 1
    fi
    sleep 0.2
  done
}

# reboot_host: kills the daemon, its helpers and the containers, empties the run directory, and starts the daemon.
reboot_host() {
  local pids pid state=/run/$ENGINE
  # containerd and netd listen in the run directory, and may have outlived an earlier daemon.
  pids=$(ss -Hxlp | grep " $state/" | grep -o 'pid=[0-9]*' | cut -d= -f2)
  for pid in $(docker ps -q | xargs -r docker inspect -f '{{.State.Pid}}' | grep -vx 0); do
    # The shim dies first, so that it cannot record the container's exit.
    pids+=" $(awk '/^PPid:/ { print $2 }' "/proc/$pid/status") $pid"
  done
  [ "${MODE:-}" != rootless ] || pids+=" $(pgrep -U $USER_ID)"
  stop_daemon KILL
  kill -KILL $pids 2>/dev/null
  for pid in $pids; do retry sh -c "! grep -qs '^State:.[^Z]' /proc/$pid/status"; done
  awk -v dir="$state/" 'index($2, dir) == 1 { print $2 }' /proc/mounts | sort -r | xargs -r umount -l
  rm -rf --one-file-system "$state" /run/containerd /run/docker.pid
  start_daemon
}
