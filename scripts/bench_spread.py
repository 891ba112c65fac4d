"""Images between nodes: a cluster of five, one of which has an image that others come to need."""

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

import bench_engines
from bench_figures import MIB, Failed, ratios, rounded, timed, within
from bench_figures import spread as figures
from bench_pull import image
from bench_sandbox import busybox

NODES, RUNS, PATIENCE = 5, 3, 120
# What a node's link sends, in Mbit/s.
LINK = 200


class Node(bench_engines.Client):
    """A node of the cluster, as its client sees it."""

    name = "orca"

    def __init__(self, sandbox, program, address):
        self.sandbox = sandbox
        self.client = [program]
        self.environment = {**os.environ, "ORCA_HOST": address}

    def sent(self):
        """Bytes that have left by its link so far."""
        with socket.socket(socket.AF_UNIX) as daemon:
            daemon.connect(self.environment["ORCA_HOST"].removeprefix("unix://"))
            pid, _, _ = struct.unpack("3i", daemon.getsockopt(socket.SOL_SOCKET, socket.SO_PEERCRED, 12))
        # Fields of proc_pid_net(5): eight of what is received come first.
        return int(Path(f"/proc/{pid}/net/dev").read_text().split(" eth0:")[1].split()[8])


class Work(NamedTuple):
    """What the whole machine has done, and what the node that has the image has sent."""

    wall_ms: float
    cpu_ms: float
    iowait_ms: float
    written_mib: float
    source_sent_mib: float

    @classmethod
    def so_far(cls, source):
        """Since the machine and the node have started."""
        ticks = Path("/proc/stat").read_text().split()[1:8]
        user, nice, system, _, iowait, irq, softirq = (int(count) * 1000 / os.sysconf("SC_CLK_TCK") for count in ticks)
        written_kib = int(Path("/proc/vmstat").read_text().split("pgpgout")[1].split()[0])
        return cls(time.perf_counter() * 1000, user + nice + system + irq + softirq, iowait, written_kib / 1024, source.sent() / MIB)

    def since(self, before):
        """What has been added."""
        return Work(*(now - then for now, then in zip(self, before)))


def cluster(sandbox, orca, program):
    """Starts the nodes, which are gone when the program's input ends; and that input, which takes what is to be done to them."""
    argv = [program, "up", str(NODES), "--managers", "1", "--orca", orca]
    process = subprocess.Popen(argv, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True)

    def stop():
        process.stdin.close()
        process.wait(timeout=PATIENCE)

    sandbox.at_exit(stop)
    nodes = []
    with within(PATIENCE, f"a cluster of {NODES} nodes"):
        while len(nodes) < NODES:
            line = process.stdout.readline()
            if not line:
                raise Failed("the cluster did not start")
            if "ORCA_HOST=" in line:
                nodes.append(Node(sandbox, orca, line.split("ORCA_HOST=")[1].strip()))
    return nodes, process.stdin


def limit(prompt):
    """Gives each node a link of its own speed."""
    for number in range(1, NODES + 1):
        prompt.write(f"run {number} tc qdisc add dev eth0 root tbf rate {LINK}mbit burst 256kb latency 100ms\n")
    prompt.flush()


def carried(first, others, number):
    """The Work until a container of the image, whose digest no other run had, has run on each of these nodes."""
    name = f"spread:{number}"
    directory = first.sandbox.dir / "one"
    directory.mkdir(exist_ok=True)
    # Another first layer, and so other layers all the way up.
    (directory / "Dockerfile").write_text(f"FROM busybox\nRUN echo {number} > /number\nCOPY --from=big /usr/lib /usr/lib{number}\n")
    first.ask("build", "-q", "-t", name, directory)
    for other in others:
        first.ask("node", "update", "--label-add", f"run{number}=yes", other)
    before = Work.so_far(first)
    flags = ["--mode", "global-job", "--constraint", f"node.labels.run{number}==yes", "--network", "none", "--detach=false", "-q"]
    service = first.ask("service", "create", *flags, "--name", f"run{number}", name, "true").strip()
    work = Work.so_far(first).since(before)
    first.ask("service", "rm", service)
    return work


def copied(first, archive, times):
    """The Work of cp and tar to keep an archive and its files durably so many times at once: without Orca, network or digests."""
    top = first.sandbox.dir / "copies"
    top.mkdir()
    os.sync()
    each = 'mkdir "$1" && cp --reflink=never "$0" "$1/blob" && tar -xf "$1/blob" -C "$1" && sync -f "$1"'
    before = Work.so_far(first)
    copies = [subprocess.Popen(["sh", "-c", each, archive, top / str(number)]) for number in range(times)]
    if any([copy.wait() for copy in copies]):
        raise Failed(f"{archive} could not be copied and unpacked")
    work = Work.so_far(first).since(before)
    shutil.rmtree(top)
    return work


def usual(works):
    """The medians of what lies behind the times."""
    medians = Work(*map(statistics.median, zip(*works)))._asdict()
    wall = medians.pop("wall_ms")
    return {name: rounded(value) for name, value in {**medians, "busy_cores": medians["cpu_ms"] / wall}.items()}


def told(to_one, to_four):
    """The figures of both. `ratio_by_cpu` is what the ratio would be if four kept all cores busy and never waited for anything."""
    one, four = ([work.wall_ms for work in works] for works in (to_one, to_four))
    least = statistics.median(work.cpu_ms for work in to_four) / os.cpu_count()
    why = {"ratio_by_cpu": rounded(least / statistics.median(one)), "one": usual(to_one), "four": usual(to_four)}
    return {"one_ms": figures(one), "four_ms": figures(four), **ratios(four, one), **why}


def names_of_others(first):
    """The names of all other nodes."""
    listed = [json.loads(line) for line in first.ask("node", "ls", "--format", "json").splitlines()]
    return [node["Hostname"] for node in listed if not node["Self"]]


def compared(nodes, others, numbers):
    """The time to four nodes beside that to one, in turns."""
    to_one, to_four = [], []
    for _ in range(RUNS):
        to_one.append(carried(nodes[0], others[:1], next(numbers)))
        to_four.append(carried(nodes[0], others, next(numbers)))
        # One disk has it all.
        for node in nodes[1:]:
            node.ask("image", "prune", "--all", "--force")
    return told(to_one, to_four)


def plainly(first):
    """The same comparison for cp and tar, with the files of the image."""
    archive = first.sandbox.dir / "big.tar"
    timed(["tar", "-cf", archive, "-C", first.sandbox.dir, "big"])
    turns = [(copied(first, archive, 1), copied(first, archive, NODES - 1)) for _ in range(RUNS)]
    return told(*zip(*turns))


def spread(sandbox, orca, program):
    """Nodes of one machine share its CPUs and its disk, and nothing is between them. Real ones share the link of who has the image: so
    that is what counts, and the figures without it tell what the work on an image costs the machine."""
    nodes, prompt = cluster(sandbox, orca, program)
    first, numbers = nodes[0], itertools.count()
    archive = bench_engines.archive(sandbox, busybox(sandbox.dir / "spread"))
    first.ask("import", archive, "busybox")
    image(first, "big")
    others = names_of_others(first)
    shared = compared(nodes, others, numbers)
    limit(prompt)
    linked = compared(nodes, others, numbers)
    return {"link_mbit": LINK, **linked, "cores": os.cpu_count(), "without_links": shared, "cp_and_tar": plainly(first)}
