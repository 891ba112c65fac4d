#!/bin/sh
# Steps the clock a day forward and back while a singleton runs, restarts are counted and an update is monitored. The
# script and the containers communicate through files, because commands are slow in this VM.
# shellcheck source=/dev/null disable=SC2154
. "$(dirname "$0")/start.sh"
mount -t cgroup2 cgroup2 /sys/fs/cgroup
modprobe virtio_net
daemon
orca import "$own/busybox.tar" busybox >/dev/null

section clock-setup
ip addr add 10.9.0.1/24 dev lo
s=$vm/shared; mkdir "$s"; echo planted >"$vm/key"
lines() { until [ "$(grep -sc . "$s/$1")" = "$2" ]; do sleep 0.1; done; }
day() { date -s "$1 day" >/dev/null; }
job() { orca service create -q --mode replicated-job --restart-condition none --network none busybox sh -c "$1" >/dev/null; echo "code $?"; }
cat >"$vm/stack.yml" <<S
x-common: &common {image: busybox, network_mode: none, stop_grace_period: 0s, volumes: ["$s:/s"]}
services:
  only:
    <<: *common
    x-orca-singleton: true
    command: sh -c 'echo begun >>/s/only; while :; do echo tick; sleep 0.5; done'
    secrets: [key]
    healthcheck: {test: test -s /run/secrets/key, interval: 1s}
  crashes:
    <<: *common
    command: sh -c 'echo begun >>/s/crashes; until rm /s/crash; do sleep 0.1; done 2>/dev/null; exit 1'
    deploy: {restart_policy: {max_attempts: 2, window: 1h, delay: 0s}}
  web:
    <<: *common
    command: sleep 600
    deploy: {update_config: {monitor: 100ms, failure_action: rollback}, rollback_config: {monitor: 100ms}}
secrets: {key: {file: ./key}}
S
orca swarm init --advertise-addr 10.9.0.1 >/dev/null
orca stack deploy -c "$vm/stack.yml" s >"$vm/deployed" || cat "$vm/deployed"
touch "$s/crash"; lines crashes 2
orca service update -q --update-monitor 10m --args 'sh -c "echo begun >/s/new; until [ -e /s/fail ]; do sleep 0.1; done; exit 3"' s_web >/dev/null & update=$!
lines new 1

section clock-ahead
day 1
touch "$s/crash"; lines crashes 3
job true
touch "$s/fail"; wait $update; echo "code $?"
section clock-back
day -1
touch "$s/crash"
job 'exit 7'
orca service update -q --force --update-monitor 100ms s_web >/dev/null; echo "code $?"
section clock-same
cat "$s/only" "$s/crashes"
orca ps --filter name=s_only --format '{{.Status}}'
orca logs --since 2s "$(orca ps -q --filter name=s_only)" | sort -u
section clock-apart
# Joins as a manager whose clock is a day ahead, then becomes the only manager and issues both nodes' certificates.
orca swarm leave --force >/dev/null
ip addr add 10.77.0.9/24 dev eth0; ip link set eth0 up
day 1
orca swarm join --advertise-addr 10.77.0.9 --token "$(cat "$own/token")" 10.77.0.1
# Each node runs one task of `steady`. The script makes one write under each leader.
write() { orca node update --label-add "$1=yes" host1 >"$vm/written" || cat "$vm/written"; }
tasks() { orca service ps --format '{{.CurrentState}}' steady | cut -d ' ' -f 1; }
tries=0
until [ "$(tasks | grep -c Running)" = 2 ] || [ $tries = 60 ]; do tries=$((tries + 1)); sleep 0.2; done
steady=$(pgrep -xf 'sleep 7777')
write follows
until orca node demote host1 >"$vm/demoted"; do sleep 0.5; done
orca swarm ca --rotate -q >/dev/null; echo "code $?"
write leads
orca node ls --format '{{.Status}}/{{.ManagerStatus}}' | sort
grep -c 'renewing the node certificate' "$vm/log"
section clock-kept
orca node inspect -f '{{json .Spec.Labels}}' host1
tasks
[ "$(pgrep -xf 'sleep 7777')" = "${steady:-none}" ] && echo same-process
finish
