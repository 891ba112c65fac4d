"""Measures how quickly DNS on every node stops returning a task that has exited."""

import statistics
import subprocess
import time

from . import engines
from .measure import Failed, rounded
from .hosts import Switch, enter, retry
from .ports import inspect

NODES = 5
STACK = """
services:
  web: &service
    image: busybox
    command: [sleep, '10000']
    stop_grace_period: 0s
    networks: [front]
    deploy: {mode: global, restart_policy: {condition: none}}
  watch: *service
networks:
  front: {}
"""
# Polls `tasks.web` until one address disappears, then prints the time.
WATCH = """
import socket, time
query = b'\\0\\1\\1\\0\\0\\1\\0\\0\\0\\0\\0\\0\\5tasks\\3web\\0\\0\\1\\0\\1'
s = socket.socket(socket.AF_INET, socket.SOCK_DGRAM); s.connect(('127.0.0.11', 53)); s.settimeout(5)
def count():
    s.send(query); return s.recv(1500)[7]
before = count(); print(before, flush=True)
end = time.monotonic() + 30
while count() >= before:
    assert time.monotonic() < end
    time.sleep(0.004)
print(time.monotonic(), flush=True)
"""


def create_cluster(orca, archive, sandbox):
    """Creates a cluster on one switch, with the first node as its manager."""
    switch = Switch(sandbox)
    nodes = [engines.Orca(sandbox, archive, orca, f"orca{number}") for number in range(1, NODES + 1)]
    address, *_ = [switch.plug(number, node.daemon.pid) for number, node in enumerate(nodes, 1)]
    nodes[0].run("swarm", "init", "--advertise-addr", address)
    token = nodes[0].run("swarm", "join-token", "-q", "worker").strip()
    for node in nodes[1:]:
        node.run("swarm", "join", "--token", token, address)
    return nodes


def task_pid(node, service):
    """Returns the PID of a service's task on a node."""
    name = node.run("ps", "-q", "--filter", f"name=bench_{service}").strip()
    if not name:
        raise Failed(f"{node.name} has no task of {service}")
    return inspect(node, name)["State"]["Pid"]


def measure(orca, archive, sandbox):
    """Kills tasks one at a time and measures the delay until each node stops resolving them."""
    nodes = create_cluster(orca, archive, sandbox)
    file = sandbox.dir / "stack.yml"
    file.write_text(STACK)
    nodes[0].run("stack", "deploy", "-c", file, "bench")
    watchers = [retry(lambda node=node: task_pid(node, "watch")) for node in nodes]
    latest, median = [], []
    for left, node in zip(range(NODES, 0, -1), nodes):
        victim = task_pid(node, "web")
        commands = [enter(pid, ["python3", "-c", WATCH]) for pid in watchers]
        watching = [subprocess.Popen(command, stdout=subprocess.PIPE, text=True) for command in commands]
        counts = [int(child.stdout.readline()) for child in watching]
        if counts != [left] * NODES:
            raise Failed(f"{left} tasks are running, but the nodes resolve {counts}")
        begin = time.monotonic()
        subprocess.run(["kill", "-9", str(victim)], check=True)
        outputs = [child.communicate()[0] for child in watching]
        if not all(outputs):
            raise Failed(f"{outputs.count('')} of {NODES} nodes still resolve a task that has exited")
        seen = sorted((float(moment) - begin) * 1000 for moment in outputs)
        latest.append(seen[-1])
        median.append(seen[NODES // 2])
        if left == 2:
            # Killing the last task would remove the DNS name.
            break
    for node in reversed(nodes):
        node.stop()
    half, all_of_them = (rounded(statistics.median(times)) for times in (median, latest))
    return {"nodes": NODES, "half_ms": half, "all_ms": all_of_them, "worst_ms": rounded(max(latest)), "target_ms": 300}
