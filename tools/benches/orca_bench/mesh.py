"""Compares the WireGuard mesh with wireguard-go and plain VXLAN over one veth pair."""

import json
import os
import socket
import statistics
import struct
import subprocess

from .measure import Failed, compare, rounded
from .hosts import Host, enter, gigabits, iperf, join, retry, serve_iperf
from .peers import DEBIAN

ROUNDS = 5
PINGS = 200
# Seconds between pings.
PING_INTERVAL = 0.002
DATAGRAM_BYTES = 200
MTU = 1420
# Size of the simulated large cluster.
PEERS, ADDRESSES = 64, 5000
UNDERLAY = ("10.99.0.1", "10.99.0.2")
QUIET = {"stdin": subprocess.DEVNULL, "stdout": subprocess.DEVNULL, "stderr": subprocess.DEVNULL}


class Netd:
    """Runs `orca netd` on a host and configures it in place of the agent."""

    def __init__(self, orca, sandbox, host, number):
        self.directory = sandbox.run_dir / f"netd{number}"
        self.directory.mkdir()
        self.program, self.sandbox, self.host = orca, sandbox, host
        host.run("ip", "tuntap", "add", "dev", "orca0", "mode", "tun", "multi_queue", "vnet_hdr")
        host.run("ip", "link", "set", "orca0", "mtu", MTU, "up")
        self.start()
        self.socket = socket.socket(socket.AF_UNIX)
        retry(lambda: self.socket.connect(str(self.directory / "netd.sock")))
        self.send({"hello": {"version": 1}})
        self.key = self.set_peers([])

    def start(self, *options):
        """Starts a netd process. With `--takeover`, it replaces the running one."""
        command = enter(self.host.pid, [self.program, "netd", "--run-dir", self.directory, *options])
        child = subprocess.Popen(command, stdin=subprocess.DEVNULL)
        self.sandbox.at_exit(lambda: (child.terminate(), child.wait()))

    def send(self, request):
        """Sends a length-prefixed JSON request and returns the response."""
        text = json.dumps(request).encode()
        self.socket.sendall(struct.pack(">I", len(text)) + text)
        with self.socket.makefile("rb") as answer:
            (length,) = struct.unpack(">I", answer.read(4))
            return json.loads(answer.read(length))

    def set_peers(self, peers):
        """Configures the peers and returns this node's public key."""
        mesh = {"device": "orca0", "port": 2378, "mtu": MTU, "peers": peers}
        tables = {"dns": {"zones": {}, "clients": {}}, "ports": [], "mesh": mesh}
        report = self.send({"set_tables": tables})["report"]["mesh"]
        if "up" not in report:
            raise Failed(f"the mesh is not up: {report}")
        return report["up"]


def peer(number, key, endpoint, prefixes):
    """Returns a peer entry in netd's format."""
    return {"node": f"{number:025}", "key": key, "endpoint": f"{endpoint}:2378", "prefixes": prefixes}


def unreachable_peers():
    """Yields unreachable peers that simulate a large cluster, each with an equal share of the addresses."""
    share = ADDRESSES // PEERS
    for number in range(2, PEERS + 1):
        prefixes = [f"10.6.{at // 250}.{at % 250 + 1}/32" for at in range(number * share, (number + 1) * share)]
        yield peer(number, f"{number:064x}", f"10.99.1.{number}", prefixes)


def wireguard_go(sandbox, hosts):
    """Sets up a wireguard-go tunnel and returns its interface names."""
    # The control sockets share one directory across network namespaces, so the names must be unique.
    devices = [f"wg{os.getpid()}{letter}" for letter in "ab"]
    secrets, keys = [], []
    for host, device in zip(hosts, devices):
        child = subprocess.Popen(enter(host.pid, [DEBIAN / "usr/bin/wireguard-go", "-f", device]), **QUIET)
        sandbox.at_exit(lambda child=child: (child.terminate(), child.wait()))
        secrets.append(sandbox.dir / device)
        secrets[-1].write_bytes(subprocess.run(["wg", "genkey"], check=True, capture_output=True).stdout)
        with secrets[-1].open() as secret:
            keys.append(subprocess.run(["wg", "pubkey"], stdin=secret, check=True, capture_output=True).stdout.decode())
        retry(lambda host=host, device=device: host.run("wg", "show", device))
    for number, (host, device) in enumerate(zip(hosts, devices)):
        other = 1 - number
        remote = f"peer {keys[other].strip()} allowed-ips 0.0.0.0/0 endpoint {UNDERLAY[other]}:51820"
        host.run("wg", "set", device, "listen-port", "51820", "private-key", secrets[number], *remote.split())
        host.run("ip", "link", "set", device, "mtu", MTU)
    return devices


def vxlan(hosts):
    """Sets up an unencrypted kernel VXLAN tunnel and returns its interface names."""
    for host, other in zip(hosts, reversed(UNDERLAY)):
        kind = f"type vxlan id 7 dstport 4789 dev cable remote {other}"
        host.run("ip", "link", "add", "vxlan0", *kind.split())
    return ["vxlan0"] * 2


def ping_field(line, name):
    """Parses a numeric field from a line of ping output."""
    return float(line.split(f"{name}=")[1].split()[0])


class Tunnels:
    """Two hosts connected by a veth pair and by each kind of tunnel. `remote` maps each kind to its remote address."""

    def __init__(self, orca, sandbox):
        self.hosts = [Host(sandbox), Host(sandbox)]
        here, there = self.hosts
        join((here.pid, f"{UNDERLAY[0]}/16"), (there.pid, f"{UNDERLAY[1]}/16"), "cable")
        self.netds = [Netd(orca, sandbox, host, number) for number, host in enumerate(self.hosts)]
        self.configure_peers([])
        kinds = {"orca": ["orca0"] * 2, "wireguard_go": wireguard_go(sandbox, self.hosts), "vxlan": vxlan(self.hosts)}
        self.remote = {"direct": UNDERLAY[1]}
        for number, (kind, devices) in enumerate(kinds.items(), 5):
            for last, (host, device) in enumerate(zip(self.hosts, devices), 1):
                host.run("ip", "address", "add", f"10.{number}.0.{last}/24", "dev", device)
                host.run("ip", "link", "set", device, "up")
            self.remote[kind] = f"10.{number}.0.2"
        serve_iperf(sandbox, there.pid)
        for address in self.remote.values():
            retry(lambda address=address: here.run("ping", "-c", "1", "-W", "1", address))

    def configure_peers(self, others):
        """Configures both ends as peers of each other and of `others`."""
        for number, netd in enumerate(self.netds):
            other = 1 - number
            own = peer(other, self.netds[other].key, UNDERLAY[other], [f"10.5.0.{other + 1}/32"])
            netd.set_peers([own, *others])

    def compare(self, kinds, *metrics):
        """Compares the kinds by the given methods of this class."""

        def sample(kind):
            # The kinds share an iperf3 server, which reopens its listener after each transfer.
            return {metric.__name__: retry(lambda: metric(self.remote[kind])) for metric in metrics}

        return compare(kinds, sample, ROUNDS)

    def measure_orca(self):
        """Returns the median throughput and latency of Orca's mesh."""
        return [sides["orca"]["median"] for sides in self.compare(["orca"], self.gigabits, self.microseconds).values()]

    def gigabits(self, address):
        """Returns the throughput of one TCP connection in Gbit/s."""
        return gigabits(self.hosts[0].pid, address)

    def datagrams(self, address):
        """Returns the number of small datagrams received per second."""
        end = iperf(self.hosts[0].pid, address, "--udp", "--bitrate", "0", "--length", DATAGRAM_BYTES)["sum"]
        return (end["packets"] - end["lost_packets"]) / end["seconds"]

    def microseconds(self, address):
        """Returns the median round-trip time."""
        lines = self.hosts[0].run("ping", "-c", PINGS, "-i", PING_INTERVAL, address).splitlines()
        return statistics.median(float(line.split("time=")[1].split()[0]) for line in lines if "time=" in line) * 1000

    def handover(self):
        """Returns the longest gap between ping replies, in milliseconds, while the remote netd is replaced."""
        command = ["ping", "-c", PINGS * 8, "-i", PING_INTERVAL, self.remote["orca"]]
        with subprocess.Popen(enter(self.hosts[0].pid, command), stdout=subprocess.PIPE, text=True) as pings:
            pings.stdout.readline()
            self.netds[1].start("--takeover")
            lines = pings.stdout.readlines()
        replies = [line for line in lines if "time=" in line]
        arrivals = sorted(ping_field(r, "icmp_seq") * PING_INTERVAL * 1000 + ping_field(r, "time") for r in replies)
        return max(after - before for before, after in zip(arrivals, arrivals[1:]))


def measure(orca, sandbox):
    """Yields throughput, datagram rate, latency, the effect of a large peer table, and upgrade downtime."""
    tunnels = Tunnels(orca, sandbox)
    kinds = ["orca", "wireguard_go", "vxlan"]
    yield "throughput", {**tunnels.compare(kinds, tunnels.gigabits), "target_to_wireguard_go": 1, "target_to_vxlan": 0.3}
    yield "datagrams", {"bytes": DATAGRAM_BYTES, **tunnels.compare(kinds, tunnels.datagrams), "target_to_wireguard_go": 1}
    yield "latency", {**tunnels.compare(tunnels.remote, tunnels.microseconds), "target_added": 200}
    few = tunnels.measure_orca()
    tunnels.configure_peers(list(unreachable_peers()))
    many = tunnels.measure_orca()
    yield "large_cluster", {
        "peers": PEERS,
        "addresses": ADDRESSES,
        "throughput_ratio": rounded(many[0] / few[0]),
        "latency_ratio": rounded(many[1] / few[1]),
        "target": 1,
    }
    yield "handover", {"milliseconds": rounded(tunnels.handover()), "target": 300}
