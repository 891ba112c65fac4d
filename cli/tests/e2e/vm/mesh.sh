#!/bin/sh
# Tests two nodes: one uses kernel WireGuard, and the other has IPv6 disabled and uses userspace WireGuard.
. "$(dirname "$0")/start.sh"
mount -t cgroup2 cgroup2 /sys/fs/cgroup
# Normally udev does this.
modprobe tun; mkdir -p /dev/net; [ -c /dev/net/tun ] || mknod /dev/net/tun c 10 200
mkdir -p /run/netns && touch /run/netns/two
unshare --net="/run/netns/two" true
two() { nsenter --net=/run/netns/two "$@"; }
on_two() { ORCA_HOST=unix:///run/two/orca.sock orca "$@"; }
ip link add cable type veth peer name cable netns two
ip addr add 10.9.0.1/24 dev cable && ip link set cable up
two ip addr add 10.9.0.2/24 dev cable && two ip link set cable up && two ip link set lo up
two sh -c 'echo 1 >/proc/sys/net/ipv6/conf/all/disable_ipv6'
daemon
two "$own/orca" daemon --log debug --data-dir "$vm/two" --run-dir /run/two >>"$vm/log" 2>&1 &
until on_two ps -q >/dev/null; do sleep 0.2; done
orca import "$own/busybox.tar" busybox -c 'CMD ["sh"]' >/dev/null

orca swarm init --advertise-addr 10.9.0.1 >/dev/null
on_two swarm join --token "$(orca swarm join-token -q worker)" 10.9.0.1 >/dev/null
cat >"$vm/stack.yml" <<'S'
services:
  web:
    image: busybox
    command: [httpd, -f, -h, /etc]
    stop_grace_period: 0s
    ports: ['8080:80', '5060:5060/sctp']
    x-orca-routes: [{host: shop, target: 80, tls: off}]
    deploy: {mode: global}
S
section deployed
orca stack deploy -c "$vm/stack.yml" shop
# Requests go to both containers and to both nodes' published ports, so half of them cross the mesh.
ask() { curl -sm 5 "http://$1/passwd" | head -n 1; }
until_heard() { tries=0; until [ -n "$("$@")" ] || [ $tries = 20 ]; do tries=$((tries + 1)); sleep 0.2; done; }
there() { orca exec "$(orca ps -q | head -n 1)" sh -c "nslookup -type=a tasks.web | sed -n 's/^Address: //p' | grep -v 127.0.0.11"; }
second() { there | sed -n 2p; }
until_heard second
section containers
id=$(orca ps -q | head -n 1)
from_within() { orca exec "$id" sh -c "printf 'GET /passwd HTTP/1.0\\r\\n\\r\\n' | nc -w 5 $1 80" | grep root:; }
for address in $(there); do
  until_heard from_within "$address"
  from_within "$address"
done
# Check which type of interface each node uses for the mesh.
section devices
ip -o -d link show type wireguard | grep -c mesh
two ip -o -d link show type tun | grep -c mesh
# External changes to the WireGuard peer or interface are repaired on the next network update, or periodically.
# A repair can happen immediately, so only its event proves that the change had taken effect.
section mended
device() { ip -o link show type wireguard | sed 's/^[0-9]*: \([^:]*\):.*/\1/'; }
allowed() { wg show "$(device)" allowed-ips | tr ' \t' '\n\n' | sort; }
peer=$(wg show "$(device)" peers) before=$(allowed)
for change in remove 'allowed-ips 203.0.113.0/24'; do
  wg set "$(device)" peer "$peer" $change
  orca run --rm busybox true
  [ "$(allowed)" = "$before" ] && echo back
done
orca events --since 1 --until 0s --filter event=repair | grep -oE 'was (removed from|changed in) the node'
ip link del "$(device)"
for address in $(there); do
  until_heard from_within "$address"
  from_within "$address"
done
section published
for address in 10.9.0.1 10.9.0.2; do
  for n in 1 2 3 4 5 6 7 8; do ask $address:8080; two curl -sm 5 "http://$address:8080/passwd" | head -n 1; done
done
# The doctor connects from each node to both tasks in the same way as the proxy.
section routed
routed() { orca net doctor -v shop_web | grep -c 'proxy reaches 2 of 2' | grep 2; }
for n in 1 2 3 4 5; do routed && break; done
# Runs an SCTP server in both containers, and connects from one of them to each node's published port and to the VIP.
cat >"$vm/sctp.py" <<'P'
import socket, sys
s = socket.socket(socket.AF_INET, socket.SOCK_STREAM, 132)
if sys.argv[1:]:
    s.settimeout(10); s.connect((sys.argv[1], 5060)); print(s.recv(99).decode())
else:
    s.bind(('', 5060)); s.listen()
    while True: s.accept()[0].send(b'heard')
P
section sctp
pid() { "$1" inspect --format '{{.State.Pid}}' "$("$1" ps -q | head -n 1)"; }
sctp() { nsenter -t "$1" -n python3 "$vm/sctp.py" $2 2>/dev/null; }
here=$(pid orca)
sctp "$here" & sctp "$(pid on_two)" &
vip=$(orca exec "$id" sh -c "nslookup -type=a web | sed -n 's/^Address: //p' | grep -v 127.0.0.11")
for address in $(there); do until_heard sctp "$here" "$address" >/dev/null; done
for address in 10.9.0.1 10.9.0.2 "$vip"; do sctp "$here" "$address"; done
# Fills the conntrack table. Established connections must survive, `net doctor` and an event must report the problem,
# and new connections must work once the limit is restored.
section full
export own
python3 <<'P'
import os, socket, subprocess, time
room = '/proc/sys/net/netfilter/nf_conntrack_max'
before = open(room).read()
def begin(): return socket.create_connection(('10.9.0.1', 8080), 10)
def ask(s): s.sendall(b'GET /passwd HTTP/1.0\r\n\r\n'); print('root:' in s.makefile().read())
stands = begin()
open(room, 'w').write('1')
def orca(*words): return subprocess.run([os.environ['own'] + '/orca', *words], capture_output=True, text=True).stdout
print('nf_conntrack_max=2' in orca('net', 'doctor'))
events, end = ['events', '--since', '1', '--until', '0s', '--filter', 'event=full'], time.time() + 60
while 'nf_conntrack_max=2' not in orca(*events) and time.time() < end: time.sleep(0.2)
print(time.time() < end)
ask(stands)
open(room, 'w').write(before)
ask(begin())
P
finish
