# Functions for the scenarios about a user's session.

# Starts logind, for a user whose home directory and lingering survive a reboot.
start_logind() {
  modprobe tun
  add_user "$HOST_DIR/user"
  ln -sf "$ORCA" /usr/local/bin/orca
  quiet systemctl start systemd-logind
}

# session COMMAND...: logs the user in through PAM, runs the command, and logs out.
session() { runuser -l tester -c "${*@Q}"; }

# Prints the limits of the container `web`.
limits() { session orca exec -w /sys/fs/cgroup web cat memory.max pids.max cpu.max | xargs; }

# page [CURL_OPTION...]: prints the page of the container `web`, as another machine gets it.
page() { lan curl -fsS -m 20 "$@" http://10.98.0.1:8080; }

# Prints the page once it is served. With emulation, starting the user's services can take longer than `retry` waits.
wait_for_page() { page --retry 300 --retry-delay 2 --retry-max-time 600 --retry-all-errors; }
