"""The long mode: many deployments without a restart, after which the resources of every node must have levelled off."""

import queue
import statistics
import subprocess
import time
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

from orca_bench.measure import Failed
from orca_bench.sandbox import Sandbox

from . import usage, waiting
from .cluster import Cluster
from .machine import Storage
from .node import Command, Node
from .soak_registry import Registry
from .waiting import eventually, require

HERE = Path(__file__).resolve().parent
DISK = Storage(size="600M")
# The number of stacks, which are deployed at the same time because a deployment mostly waits.
STACKS = 5
# The number of measurements, and the fewest deployments after a quarter of which all histories are full.
SAMPLES = 20
MIN_DEPLOYMENTS = 600
# How much each resource may grow from the second quarter of the run to the last: a share of it, plus an amount.
ALLOWED_GROWTH = {
    "memory_mib": (0.1, 8),
    "threads": (0, 16),
    "descriptors": (0, 12),
    "processes": (0, 8),
    "mounts": (0, 6),
    "links": (0, 4),
    "nftables_lines": (0, 30),
    "disk_mib": (0.05, 12),
    "images": (0, 4),
    "containers": (0, 6),
}

Sample = dict[str, int]


class Soak:
    """A manager and a worker, with a writer on the manager."""

    def __init__(self, sandbox: Sandbox, program: Path, output: Path) -> None:
        subprocess.run([HERE.parents[1] / "tools/scripts/rootfs", sandbox.dir, "busybox"], check=True)
        base = sandbox.dir / "busybox.tar"

        self.output = output
        self.cluster = Cluster(sandbox, program, output, sandbox.dir, size=2, storage=DISK)
        self.manager, worker = self.cluster.nodes
        self.cluster.managers = [self.manager]
        self.registry = Registry(sandbox, output, self.manager.program, base)
        self.samples: dict[Node, list[Sample]] = {node: [] for node in self.cluster.nodes}
        self.writes = 0
        self.backups: set[str] = set()
        self.idle_stacks: queue.SimpleQueue[int] = queue.SimpleQueue()
        for stack in range(STACKS):
            self.idle_stacks.put(stack)

        for node in self.cluster.nodes:
            self._boot(node, base)
        self.manager.orca("swarm", "init", "--advertise-addr", self.manager.address)
        self.cluster.join(worker, self.manager)

        self.manager.orca("backup", "target", "create", "--node", worker, "nas", sandbox.dir / "backups")
        self.cluster.deploy("soak.yml", "store")

    def _boot(self, node: Node, base: Path) -> None:
        # By default, ext4 keeps these blocks for root.
        node.switch.run("tune2fs", "-m", "5", node.image)
        node.daemon_flags = ["--insecure-registry", self.registry.address, "--log-retention-size", "2m"]
        node.start()
        node.wait_for_daemon()

        node.orca("import", base, "busybox")
        node.find_cgroups("busybox")

    def deploy(self, number: int) -> None:
        """Deploys a new image to a stack that has no deployment in progress."""
        stack = self.idle_stacks.get()
        try:
            node = self.cluster.nodes[(stack + 1) % len(self.cluster.nodes)]
            variables = {"IMAGE": self.registry.push(number), "NODE": node}
            files = ["soak_web.yml", "soak_port.yml"] if stack == 0 else ["soak_web.yml"]
            arguments = [
                "stack",
                "deploy",
                "--quiet",
                *(f"--compose-file={HERE / file}" for file in files),
                f"shop{stack}",
            ]
            Command(self.manager, *arguments, **variables).check()
        finally:
            self.idle_stacks.put(stack)

    def run(self, deployments: int) -> None:
        """Deploys in equal batches, and checks and measures the nodes after each."""
        began = time.monotonic()
        ends = sorted({-(-deployments * batch // SAMPLES) for batch in range(1, SAMPLES + 1)})

        with ThreadPoolExecutor(STACKS) as pool:
            for start, end in zip([0, *ends], ends, strict=False):
                list(pool.map(self.deploy, range(start, end)))
                self._check_writer()
                self._check_backups()
                self._measure(end)
                print(f"{end} deployments, {self.writes} writes, {time.monotonic() - began:.0f} s", flush=True)

        eventually("a backup", lambda: require(self._check_backups(), "there is none"))

    def _check_writer(self) -> None:
        """Raises Failed unless the writer still runs, and writes again."""
        container = self.manager.orca("ps", "-q", "--filter", "name=store_db").strip()
        require(container, "a write has failed; see the log of store_db in diagnostics.txt")
        counter = self.manager.path(self.manager.disk / "orca/volumes/store_data/_data/count")

        earlier = self.writes
        eventually("a write", lambda: require(int(counter.read_text()) > earlier, "the writer is stuck"))
        self.writes = int(counter.read_text())

    def _check_backups(self) -> int:
        """Raises Failed if a backup has failed. Returns how many were seen so far."""
        for identifier, status in self.manager.table("backup", "ls", fields="ID Status"):
            require("fail" not in status.lower(), f"a backup has failed: {status}")
            if status == "ok":
                self.backups.add(identifier)
        return len(self.backups)

    def _measure(self, deployments: int) -> None:
        with (self.output / "usage.txt").open("a") as file:
            for node, samples in self.samples.items():
                require(node.daemon and node.daemon.poll() is None, f"the daemon of {node} has exited")
                samples.append(usage.measure(node))
                print(deployments, node, *(f"{name}={value}" for name, value in samples[-1].items()), file=file)

    def report(self) -> list[str]:
        """Prints the median of each resource in each quarter of the run. Returns the resources that kept growing."""
        growing = []
        print(f"\n{'median by quarter':<24}{'1st':>8}{'2nd':>8}{'3rd':>8}{'4th':>8}")
        for node, samples in self.samples.items():
            for name, (share, amount) in ALLOWED_GROWTH.items():
                medians = medians_by_quarter([sample[name] for sample in samples])
                print(f"{f'{node} {name}':<24}" + "".join(f"{median:>8}" for median in medians))

                if medians[3] > medians[1] * (1 + share) + amount:
                    growing.append(f"{name} on {node}")
        return growing

    def write_diagnostics(self) -> None:
        """Saves what the nodes say about their disks, the writer and the backups."""
        queries = [(node, "system df -v") for node in self.cluster.nodes]
        queries += [(self.manager, query) for query in ("service logs --tail 20 store_db", "backup ls", "service ls")]

        with (self.output / "diagnostics.txt").open("w") as file:
            for node, query in queries:
                command = Command(node, *query.split())
                command.wait()
                print(f"### {command.title}\n{command.stdout}{command.stderr}", file=file)


def medians_by_quarter(values: list[int]) -> list[int]:
    """Returns four medians. With fewer than four values, the quarters overlap."""
    bounds = [len(values) * quarter // 4 for quarter in range(5)]
    return [statistics.median_low(values[bounds[at] : max(bounds[at + 1], bounds[at] + 1)]) for at in range(4)]


def check(soak: Soak, deployments: int) -> str:
    """Runs the deployments, and returns the verdict. Raises Failed if anything fails or keeps growing."""
    try:
        soak.run(deployments)
    finally:
        if not waiting.signals:
            soak.write_diagnostics()

    growing = soak.report()
    summary = f"{deployments} deployments, {soak.writes} writes and at least {len(soak.backups)} backups succeeded"
    if deployments < MIN_DEPLOYMENTS:
        return f"{summary}; judging growth needs {MIN_DEPLOYMENTS} deployments"

    require(not growing, f"{summary}, but these did not level off: {', '.join(growing)}")
    return f"{summary}, and all resources levelled off"


def run(program: Path, output: Path, deployments: int) -> int:
    """Runs the long mode, and returns the exit code."""
    print(f"chaos: {deployments} deployments, logs in {output}", flush=True)
    with Sandbox("chaos") as sandbox:
        waiting.catch_signals()
        try:
            print(f"\npassed: {check(Soak(sandbox, program, output), deployments)}")
        except (Failed, OSError, waiting.Interrupted) as error:
            # Ctrl-C also kills helper processes, so an interruption can cause any error.
            print("\ninterrupted" if waiting.signals else f"\nfailed: {error}")
            return 128 + waiting.signals[0] if waiting.signals else 1
    return 0
