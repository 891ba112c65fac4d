"""Virtual addresses and published ports beside plain routing and Docker's bridge: one large transfer, many connections."""

import json
import random
import statistics

from bench_figures import MIB, rounded
from bench_hosts import Host, gigabits, join, patiently, run, serve_iperf, start

# A machine's speed changes within seconds by more than the ways differ: rounds are short, and ways are compared within each.
ROUNDS = 60
SECONDS = 0.1
BYTES = 256 * MIB
BULK, MANY = 5201, 7000
# Asked at the virtual address alone: the kernel looks for another client's port where one is known from a connection past it.
BEHIND = 7001
# The same ports on the node.
PORTS = [f"{port}:{port}" for port in (BULK, MANY)]
# What every host has that lets only answers in: connections are tracked, as those to a published port must be.
FIREWALL = "table ip firewall { chain forward { type filter hook forward priority 0; ct state established,related accept; accept; }; }"
# The least that publishes a port: one rule, and no filter.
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


class Ways:
    """From where to where it is measured, by name: a process in the client's namespace, an address, and the port for connections."""

    def __init__(self, orca, docker, load):
        self.load, self.sandbox = load, orca.sandbox
        self.ways = {}
        self.of_orca(orca)
        self.of_docker(docker)
        self.of_a_router("routed", 3)
        self.of_a_router("routed_with_firewall", 5, FIREWALL)
        self.of_a_router("routed_with_dnat", 7, DNAT % ("10.99.7.1", "10.99.8.2"), "10.99.7.1")

    def serve(self, pid):
        """Has all servers run beside a container, or on a host."""
        serve_iperf(self.sandbox, pid, BULK)
        for port in (MANY, BEHIND):
            start(self.sandbox, pid, self.load, "answer", port)

    def from_outside(self, engine, number):
        """A host with a cable to an engine's, and the engine's address there."""
        peer = Host(self.sandbox)
        join((engine.daemon.pid, f"10.99.{number}.1/24"), (peer.pid, f"10.99.{number}.2/24"), "cable")
        return peer.pid, f"10.99.{number}.1", MANY

    def of_orca(self, orca):
        """A container beside, by address and by virtual address, and a published port."""
        file = self.sandbox.dir / "bench.yml"
        file.write_text(PROJECT % tuple(PORTS))
        orca.ask("compose", "-p", "bench", "-f", file, "up", "-d")
        web, client = (inspect(orca, f"bench-{name}-1") for name in ("web", "client"))
        self.serve(web["State"]["Pid"])
        pid = client["State"]["Pid"]
        (network,) = web["NetworkSettings"]["Networks"].values()
        vip = run(pid, "dig", "+short", "@127.0.0.11", "web").strip()
        self.ways["container"] = pid, network["IPAddress"], MANY
        self.ways["virtual_address"] = pid, vip, BEHIND
        self.ways["published"] = self.from_outside(orca, 1)

    def of_docker(self, docker):
        """A published port, and an address on the bridge."""
        publish = [word for port in PORTS for word in ("-p", port)]
        name = docker.ask("run", "-d", *publish, "busybox", "sleep", "10000").strip()
        self.serve(inspect(docker, name)["State"]["Pid"])
        self.ways["docker_published"] = self.from_outside(docker, 2)

    def of_a_router(self, name, number, rules=None, asked=None):
        """The same cables with nothing but a router between them, which may have a packet filter and be asked in the server's place."""
        client, router, server = (Host(self.sandbox) for _ in range(3))
        router.run("sh", "-c", "echo 1 > /proc/sys/net/ipv4/ip_forward")
        if rules:
            router.run("nft", rules)
        for at, host in enumerate((client, server), number):
            join((router.pid, f"10.99.{at}.1/24"), (host.pid, f"10.99.{at}.2/24"), f"cable{at}")
            host.run("ip", "route", "add", "default", "via", f"10.99.{at}.1")
        self.serve(server.pid)
        self.ways[name] = client.pid, asked or f"10.99.{number + 1}.2", MANY

    def connections(self, pid, address, port):
        """Connections a second, one after the other."""
        return json.loads(run(pid, self.load, "connect", f"{address}:{port}", SECONDS))["per_s"]

    def bulk(self, pid, address, _):
        """Gigabits a second of one connection."""
        # Ways share a server, which listens anew after each transfer.
        return patiently(lambda: gigabits(pid, address, size=BYTES))

    def round(self, figure):
        """A figure of each way, in an order that favours none."""
        return {name: figure(*self.ways[name]) for name in random.sample(list(self.ways), len(self.ways))}


def ratio(rounds, ours, theirs):
    """The median of how two ways compare within a round."""
    return rounded(statistics.median(found[ours] / found[theirs] for found in rounds))


def inspect(engine, name):
    """What an engine says of a container."""
    return json.loads(engine.ask("inspect", name))[0]


def measure(orca, docker, load):
    """Both figures of every way, and what balancing costs of them."""
    ways = Ways(orca, docker, load)
    for way in ways.ways.values():
        patiently(lambda way=way: ways.connections(*way))
    for name, figure in [("gbit_per_s", ways.bulk), ("connections_per_s", ways.connections)]:
        rounds = [ways.round(figure) for _ in range(ROUNDS)]
        yield name, {
            **{way: rounded(statistics.median(found[way] for found in rounds)) for way in ways.ways},
            "virtual_address_ratio": ratio(rounds, "virtual_address", "container"),
            "published_ratio": ratio(rounds, "published", "routed"),
            "published_to_firewall": ratio(rounds, "published", "routed_with_firewall"),
            "dnat_alone_ratio": ratio(rounds, "routed_with_dnat", "routed"),
            "target": 0.95,
            "published_to_docker": ratio(rounds, "published", "docker_published"),
        }
    orca.ask("compose", "-p", "bench", "down")
    docker.remove_all()
