#!/bin/bash
# What a user does with two blank servers, from a laptop. `run` starts this script. Arguments select steps.
set -euo pipefail
# shellcheck source=/dev/null
. "$(dirname "$0")/machines.sh"

fail() {
  echo "FAILED: $*" >&2
  exit 1
}

# eventually COMMAND...: repeats the command until it succeeds, for up to 15 minutes.
eventually() {
  local deadline=$((SECONDS + 900))
  until "$@" >attempt 2>&1; do
    ((SECONDS < deadline)) || fail "$*: $(<attempt)"
    sleep 5
  done
}

# prints PATTERN COMMAND...: succeeds if the command does, and its output matches the shell pattern.
prints() {
  local output
  output=$("${@:2}") || return
  # shellcheck disable=SC2053
  [[ $output == $1 ]] || { echo "${*:2}: expected '$1', got '$output'" >&2; return 1; }
}

get() { curl --silent --show-error --fail --max-time 60 "$@"; }
over_https() { get --cacert ca.crt --connect-to "::$(address "$1"):" https://shop.test/; }
over_port() { get --connect-timeout 20 "http://$(address "$1"):${2:-8080}/"; }

# in_web MACHINE COMMAND: runs the command in a web container of that machine.
in_web() { on "$1" "orca exec \$(orca ps -q -f name=shop_web | head -n 1) $2"; }

reaches_laptop() { prints 'FROM scratch*' in_web "$1" "timeout 60 wget -qO- http://$LAPTOP:8000/Dockerfile"; }

wait_for_site() {
  local machine
  for machine in one two; do
    eventually prints "$1" over_https "$machine"
    eventually prints "$1" over_port "$machine"
  done
}

wait_for_boot() {
  eventually on "$1" true
  on "$1" 'systemctl is-system-running --wait || { systemctl --failed; false; }'
}

# allow PORT/PROTOCOL...: opens the ports in the firewalls of both machines.
allow() {
  local script
  case $SERVER in
    *-ufw) script="for port in $*; do ufw allow \$port; done" ;;
    *-firewalld) script="firewall-cmd ${*/#/--add-port=}; firewall-cmd --permanent ${*/#/--add-port=}" ;;
  esac

  on one "$script" &
  on two "$script"
  wait $!
}

# The steps

boot() {
  local machine
  for machine in one two; do
    wait_for_boot "$machine"
    on "$machine" 'uname -r; systemctl is-active systemd-udevd; systemctl is-active apparmor'
    prints cgroup2fs on "$machine" 'stat -fc %T /sys/fs/cgroup'
  done
}

# These are the ports of docs/guides/servers.md, and one of the two published ports.
open_firewall() { allow {80,443,2377,8080}/tcp 2378/udp; }

add_nodes() {
  orca node add alice@one alice@two
  # An emulated machine can stall for longer than the default.
  orca swarm update --dispatcher-heartbeat 45s
}

deploy() {
  RELEASE=first orca stack deploy --build -c shop/web.yml shop
  orca route ca >ca.crt
  wait_for_site first
}

check_hosts() {
  local machine
  busybox httpd -p "$LAPTOP:8000" -h shop

  for machine in one two; do
    prints 'docker-default (enforce)' in_web "$machine" 'cat /proc/self/attr/current'
    prints '*memory*pids*' in_web "$machine" 'cat /sys/fs/cgroup/cgroup.controllers'
    prints '*mesh*' on "$machine" 'ip -brief link show type wireguard'
    reaches_laptop "$machine"
  done
}

open_second_port() {
  local machine
  ! orca network doctor >report 2>&1 || fail "the doctor does not notice the closed port"
  for machine in one two; do
    grep "^BROKEN *$machine .* 8090/tcp" report || fail "$(<report)"
    ! over_port "$machine" 8090 2>/dev/null || fail "the firewall of $machine does not apply to port 8090"
  done

  allow 8090/tcp
  for machine in one two; do eventually prints first over_port "$machine" 8090; done
  orca network doctor
}

# shellcheck disable=SC2016
reload_host_services() {
  local machine
  case $SERVER in
    *-ufw)
      on one 'ufw reload' &
      on two 'systemctl restart systemd-networkd'
      ;;
    *-firewalld)
      # `firewall-cmd --reload` makes the same call, but waits for only 25 seconds.
      on one 'name=org.fedoraproject.FirewallD1; busctl --timeout 600 call $name /${name//.//} $name reload' &
      on two 'systemctl restart firewalld NetworkManager'
      ;;
  esac
  wait $!
  on one 'udevadm trigger --settle --action add --subsystem-match net; sysctl --quiet --system'

  wait_for_site first
  for machine in one two; do eventually reaches_laptop "$machine"; done
}

# send_requests FUNCTION: asks both machines in turn until the file `enough` exists, and once more after that.
send_requests() {
  local machine is_last=
  until [ "$is_last" ]; do
    [ ! -e enough ] || is_last=yes
    for machine in one two; do "$1" "$machine" 2>&1 || echo "$1 $machine failed"; done
    sleep 0.5
  done
}

update_under_load() {
  local way
  rm -f enough
  for way in over_https over_port; do send_requests "$way" >"$way.log" & done
  RELEASE=second orca stack deploy --build -c shop/web.yml shop || { touch enough; fail "the update"; }
  touch enough
  wait

  for way in over_https over_port; do
    echo "$way: $(wc -l <"$way.log") requests"
    prints $'first\nsecond' sort -u "$way.log"
    prints $'second\nsecond' tail -n 2 "$way.log"
  done
}

# Succeeds if the standby copy is on `one`, and was made after the time $1.
has_copy_since() {
  local copy
  copy=$(orca volume ls --cluster --format '{{.StandbyNode}} {{.StandbyTime}}')
  [[ $copy == 'one '?* ]] && (($(date -d "${copy#one }" +%s) > $1))
}

add_database() {
  orca node update --availability pause one
  orca stack deploy --build -c shop/db.yml store
  orca node update --availability active one

  orca exec store_db.1 sh -c 'echo committed >/data/row'
  eventually has_copy_since "$(on two 'date +%s')"
  prints committed in_web one 'wget -qO- http://store_db/row'
}

fail_over() {
  cut_power two
  eventually prints '*failed over from two to one*' orca why store_db
  eventually prints committed in_web one 'timeout 60 wget -qO- http://store_db/row'
  eventually prints second over_https one

  power_on two
  wait_for_boot two
  wait_for_site second
}

reboot_each() {
  local machine boot_id
  for machine in one two; do
    boot_id=$(on "$machine" 'cat /proc/sys/kernel/random/boot_id')
    # The connection may end before the command does.
    on "$machine" 'systemctl reboot' || true
    eventually on "$machine" "! grep $boot_id /proc/sys/kernel/random/boot_id"

    wait_for_boot "$machine"
    wait_for_site second
    eventually prints committed orca exec shop_web.1 timeout 60 wget -qO- http://store_db/row
  done

  eventually orca network doctor
}

(($#)) || set -- boot open_firewall add_nodes deploy check_hosts open_second_port reload_host_services \
  update_under_load add_database fail_over reboot_each
for step; do
  echo "== $SERVER: $step (at $SECONDS s)"
  "$step"
done
echo "== $SERVER: passed in $SECONDS s"
