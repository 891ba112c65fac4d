"""Compares VIPs and published ports with plain routing and Docker's bridge, by throughput and connection rate."""

import json
import random
import statistics

from .measure import MIB, rounded
from .hosts import Host, gigabits, join, retry, run, serve_iperf, start

# Machine speed drifts by more than the paths differ, so rounds are short and paths are compared within each round.
ROUNDS = 60
SECONDS = 0.1
BYTES = 256 * MIB
BULK_PORT, CONNECT_PORT = 5201, 7000
# Used only through the VIP. Sharing a port with direct connections would cause conntrack collisions, which make the
# kernel remap source ports.
VIP_PORT = 7001
# Published on the same port numbers.
PORTS = [f"{port}:{port}" for port in (BULK_PORT, CONNECT_PORT)]
# A minimal stateful firewall. It enables connection tracking, which published ports also require.
FIREWALL = "table ip firewall { chain forward { type filter hook forward priority 0; ct state established,related accept; accept; }; }"
# The minimum needed to publish a port: one DNAT rule and no filter.
DNAT = "table ip nat { chain prerouting { type nat hook prerouting priority -100; ip daddr %s dnat to %s; }; }"
PROJECT = """
services:
  web:
    image: busybox
    command: [sleep, '10000']
    stop_grace_period: 0s
    ports: ['%s', '%s']
  client:
    image: busybox
    command: [sleep, '10000']
    stop_grace_period: 0s
"""


class Paths:
    """The network paths to measure. Each name maps to the client's PID, the target address and the port for connection
    tests.
    """

    def __init__(self, orca, docker, load):
        self.load, self.sandbox = load, orca.sandbox
        self.paths = {}
        self.add_orca(orca)
        self.add_docker(docker)
        self.add_router("routed", 3)
        self.add_router("routed_with_firewall", 5, FIREWALL)
        self.add_router("routed_with_dnat", 7, DNAT % ("10.99.7.1", "10.99.8.2"), "10.99.7.1")

    def serve(self, pid):
        """Starts the servers in the network namespace of `pid`."""
        serve_iperf(self.sandbox, pid, BULK_PORT)
        for port in (CONNECT_PORT, VIP_PORT):
            start(self.sandbox, pid, self.load, "serve", port)

    def from_outside(self, engine, number):
        """Connects an external host to the engine and returns the path from that host."""
        peer = Host(self.sandbox)
        join((engine.daemon.pid, f"10.99.{number}.1/24"), (peer.pid, f"10.99.{number}.2/24"), "cable")
        return peer.pid, f"10.99.{number}.1", CONNECT_PORT

    def add_orca(self, orca):
        """Adds the paths to a container's address, its VIP and its published port."""
        file = self.sandbox.dir / "bench.yml"
        file.write_text(PROJECT % tuple(PORTS))
        orca.run("compose", "-p", "bench", "-f", file, "up", "-d")
        self.serve(inspect(orca, "bench-web-1")["State"]["Pid"])
        # Only the services of a stack have VIPs.
        file.write_text("".join(line for line in PROJECT.splitlines(keepends=True) if "ports:" not in line))
        orca.run("stack", "deploy", "-c", file, "balanced")
        tasks = (orca.run("ps", "-q", "--filter", f"name=balanced_{name}").strip() for name in ("web", "client"))
        web, client = (inspect(orca, task) for task in tasks)
        self.serve(web["State"]["Pid"])
        pid = client["State"]["Pid"]
        (network,) = web["NetworkSettings"]["Networks"].values()
        vip = run(pid, "dig", "+short", "@127.0.0.11", "web").strip()
        self.paths["container"] = pid, network["IPAddress"], CONNECT_PORT
        self.paths["virtual_address"] = pid, vip, VIP_PORT
        self.paths["published"] = self.from_outside(orca, 1)

    def add_docker(self, docker):
        """Adds the path to a port published by Docker."""
        publish = [word for port in PORTS for word in ("-p", port)]
        name = docker.run("run", "-d", *publish, "busybox", "sleep", "10000").strip()
        self.serve(inspect(docker, name)["State"]["Pid"])
        self.paths["docker_published"] = self.from_outside(docker, 2)

    def add_router(self, name, number, rules=None, target=None):
        """Adds a path through a plain router with optional nftables rules. `target` overrides the server's address."""
        client, router, server = (Host(self.sandbox) for _ in range(3))
        router.run("sh", "-c", "echo 1 > /proc/sys/net/ipv4/ip_forward")
        if rules:
            router.run("nft", rules)
        for at, host in enumerate((client, server), number):
            join((router.pid, f"10.99.{at}.1/24"), (host.pid, f"10.99.{at}.2/24"), f"cable{at}")
            host.run("ip", "route", "add", "default", "via", f"10.99.{at}.1")
        self.serve(server.pid)
        self.paths[name] = client.pid, target or f"10.99.{number + 1}.2", CONNECT_PORT

    def connections(self, pid, address, port):
        """Returns sequential connections per second."""
        return json.loads(run(pid, self.load, "connect", f"{address}:{port}", SECONDS))["per_s"]

    def bulk(self, pid, address, _):
        """Returns the throughput of one TCP connection in Gbit/s."""
        # Paths share an iperf3 server, which reopens its listener after each transfer.
        return retry(lambda: gigabits(pid, address, size=BYTES))

    def round(self, metric):
        """Measures every path once, in random order."""
        return {name: metric(*self.paths[name]) for name in random.sample(list(self.paths), len(self.paths))}


def ratio(rounds, ours, theirs):
    """Returns the median of the per-round ratios of two paths."""
    return rounded(statistics.median(results[ours] / results[theirs] for results in rounds))


def inspect(engine, name):
    """Returns the parsed `inspect` output for a container."""
    return json.loads(engine.run("inspect", name))[0]


def measure(orca, docker, load):
    """Yields the throughput and connection rate of every path, and the overhead of load balancing."""
    paths = Paths(orca, docker, load)
    for path in paths.paths.values():
        retry(lambda path=path: paths.connections(*path))
    for name, metric in [("gbit_per_s", paths.bulk), ("connections_per_s", paths.connections)]:
        rounds = [paths.round(metric) for _ in range(ROUNDS)]
        yield name, {
            **{path: rounded(statistics.median(results[path] for results in rounds)) for path in paths.paths},
            "virtual_address_ratio": ratio(rounds, "virtual_address", "container"),
            "published_ratio": ratio(rounds, "published", "routed"),
            "published_to_firewall": ratio(rounds, "published", "routed_with_firewall"),
            "dnat_alone_ratio": ratio(rounds, "routed_with_dnat", "routed"),
            "target": 0.95,
            "published_to_docker": ratio(rounds, "published", "docker_published"),
        }
    orca.run("compose", "-p", "bench", "down")
    docker.remove_all()
