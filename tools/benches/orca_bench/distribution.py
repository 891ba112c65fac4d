"""Measures the distribution of an image from one node to the others in a five-node cluster."""

import itertools
import json
import os
import shutil
import socket
import statistics
import struct
import subprocess
import time
from pathlib import Path
from typing import NamedTuple

from . import engines
from .measure import MIB, Failed, ratios, rounded, spread, timed, timeout
from .pull import image
from .sandbox import busybox

NODES, RUNS, TIMEOUT = 5, 3, 120
# Outbound bandwidth of each node, in Mbit/s.
LINK_MBIT = 200


class Node(engines.Client):
    """A client for one node of the cluster."""

    name = "orca"

    def __init__(self, sandbox, program, address):
        self.sandbox = sandbox
        self.client = [program]
        self.environment = {**os.environ, "ORCA_HOST": address}

    def sent(self):
        """Returns the bytes transmitted on the node's link."""
        with socket.socket(socket.AF_UNIX) as daemon:
            daemon.connect(self.environment["ORCA_HOST"].removeprefix("unix://"))
            pid, _, _ = struct.unpack("3i", daemon.getsockopt(socket.SOL_SOCKET, socket.SO_PEERCRED, 12))
        # In proc_pid_net(5), eight receive counters precede the transmit counters.
        return int(Path(f"/proc/{pid}/net/dev").read_text().split(" eth0:")[1].split()[8])


class Usage(NamedTuple):
    """Machine-wide resource usage, and the data sent by the source node."""

    wall_ms: float
    cpu_ms: float
    iowait_ms: float
    written_mib: float
    source_sent_mib: float

    @classmethod
    def read(cls, source):
        """Reads the cumulative counters."""
        ticks = Path("/proc/stat").read_text().split()[1:8]
        user, nice, system, _, iowait, irq, softirq = (int(count) * 1000 / os.sysconf("SC_CLK_TCK") for count in ticks)
        written_kib = int(Path("/proc/vmstat").read_text().split("pgpgout")[1].split()[0])
        return cls(time.perf_counter() * 1000, user + nice + system + irq + softirq, iowait, written_kib / 1024, source.sent() / MIB)

    def since(self, before):
        """Returns the difference from an earlier reading."""
        return Usage(*(now - then for now, then in zip(self, before)))


def cluster(sandbox, orca, program):
    """Starts the cluster and returns its nodes and the harness's stdin. Closing stdin removes the cluster."""
    argv = [program, "up", str(NODES), "--managers", "1", "--orca", orca]
    process = subprocess.Popen(argv, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True)

    def stop():
        process.stdin.close()
        process.wait(timeout=TIMEOUT)

    sandbox.at_exit(stop)
    nodes = []
    with timeout(TIMEOUT, f"a cluster of {NODES} nodes"):
        while len(nodes) < NODES:
            line = process.stdout.readline()
            if not line:
                raise Failed("the cluster did not start")
            if "ORCA_HOST=" in line:
                nodes.append(Node(sandbox, orca, line.split("ORCA_HOST=")[1].strip()))
    return nodes, process.stdin


def limit_bandwidth(harness):
    """Limits the outbound bandwidth of every node."""
    for number in range(1, NODES + 1):
        harness.write(f"run {number} tc qdisc add dev eth0 root tbf rate {LINK_MBIT}mbit burst 256kb latency 100ms\n")
    harness.flush()


def distribute(first, others, number):
    """Builds a unique image and returns the Usage until it has run on every node in `others`."""
    name = f"spread:{number}"
    directory = first.sandbox.dir / "one"
    directory.mkdir(exist_ok=True)
    # A different first layer gives every later layer a different chain ID.
    (directory / "Dockerfile").write_text(f"FROM busybox\nRUN echo {number} > /number\nCOPY --from=big /usr/lib /usr/lib{number}\n")
    first.run("build", "-q", "-t", name, directory)
    for other in others:
        first.run("node", "update", "--label-add", f"run{number}=yes", other)
    before = Usage.read(first)
    flags = ["--mode", "global-job", "--constraint", f"node.labels.run{number}==yes", "--network", "none", "--detach=false", "-q"]
    service = first.run("service", "create", *flags, "--name", f"run{number}", name, "true").strip()
    usage = Usage.read(first).since(before)
    first.run("service", "rm", service)
    return usage


def copy_locally(first, archive, times):
    """Returns the Usage of `times` concurrent runs of cp, tar and sync, as a baseline without Orca."""
    top = first.sandbox.dir / "copies"
    top.mkdir()
    os.sync()
    each = 'mkdir "$1" && cp --reflink=never "$0" "$1/blob" && tar -xf "$1/blob" -C "$1" && sync -f "$1"'
    before = Usage.read(first)
    copies = [subprocess.Popen(["sh", "-c", each, archive, top / str(number)]) for number in range(times)]
    if any([copy.wait() for copy in copies]):
        raise Failed(f"{archive} could not be copied and unpacked")
    usage = Usage.read(first).since(before)
    shutil.rmtree(top)
    return usage


def median_usage(usages):
    """Returns the median resource usage."""
    medians = Usage(*map(statistics.median, zip(*usages)))._asdict()
    wall = medians.pop("wall_ms")
    return {name: rounded(value) for name, value in {**medians, "busy_cores": medians["cpu_ms"] / wall}.items()}


def summarize(to_one, to_four):
    """Summarizes both cases. `ratio_by_cpu` is the lower bound of the ratio, reached if all cores stay busy."""
    one, four = ([usage.wall_ms for usage in usages] for usages in (to_one, to_four))
    least = statistics.median(usage.cpu_ms for usage in to_four) / os.cpu_count()
    details = {"ratio_by_cpu": rounded(least / statistics.median(one)), "one": median_usage(to_one), "four": median_usage(to_four)}
    return {"one_ms": spread(one), "four_ms": spread(four), **ratios(four, one), **details}


def other_hostnames(first):
    listed = [json.loads(line) for line in first.run("node", "ls", "--format", "json").splitlines()]
    return [node["Hostname"] for node in listed if not node["Self"]]


def compare_fanout(nodes, others, numbers):
    """Alternates between distributing to one node and to four."""
    to_one, to_four = [], []
    for _ in range(RUNS):
        to_one.append(distribute(nodes[0], others[:1], next(numbers)))
        to_four.append(distribute(nodes[0], others, next(numbers)))
        # All nodes share one disk.
        for node in nodes[1:]:
            node.run("image", "prune", "--all", "--force")
    return summarize(to_one, to_four)


def compare_local_copies(first):
    """Runs the same comparison with cp and tar on the image's files."""
    archive = first.sandbox.dir / "big.tar"
    timed(["tar", "-cf", archive, "-C", first.sandbox.dir, "big"])
    turns = [(copy_locally(first, archive, 1), copy_locally(first, archive, NODES - 1)) for _ in range(RUNS)]
    return summarize(*zip(*turns))


def measure(sandbox, orca, program):
    """Measures distribution with and without a bandwidth limit. The limited case is the main result, because the
    source's link is the bottleneck in a real cluster. The unlimited case shows the CPU and disk cost.
    """
    nodes, harness = cluster(sandbox, orca, program)
    first, numbers = nodes[0], itertools.count()
    archive = engines.archive(sandbox, busybox(sandbox.dir / "spread"))
    first.run("import", archive, "busybox")
    image(first, "big")
    others = other_hostnames(first)
    shared = compare_fanout(nodes, others, numbers)
    limit_bandwidth(harness)
    linked = compare_fanout(nodes, others, numbers)
    return {"link_mbit": LINK_MBIT, **linked, "cores": os.cpu_count(), "without_links": shared, "cp_and_tar": compare_local_copies(first)}
