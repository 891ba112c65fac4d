"""A cluster of three real managers and any number of stub agents."""

import collections
import concurrent.futures
import itertools
import re
import resource
import subprocess
import time
from pathlib import Path

from . import hosts
from .engines import OrcaNode
from .measure import COMMAND_TIMEOUT, Failed, bench_binary, kib_field
from .stubs import STUBS_PER_PROCESS, Stubs

MANAGERS = 3
REPLICAS = 100
SERVICES_PER_NETWORK = 5
WORKLOADS = ("host", "plain", "overlay", "ingress")
# Stub agents pull nothing.
IMAGE = "registry.invalid/app"
METRICS_ADDRESS = "127.0.0.1:9323"
VOTERS = 'orca_raft_members{kind="voter"}'
# Timeout for the cluster to converge, in seconds.
TIMEOUT = 300
# A measurement is aborted below this much available memory, before the kernel kills unrelated processes.
MEMORY_RESERVE_KIB = 2 << 20


class Manager(OrcaNode):
    numbers = itertools.count(1)

    def daemon_argv(self):
        return [*super().daemon_argv(), "--metrics-addr", METRICS_ADDRESS]

    def metrics(self):
        """Returns the value of each series, and under each metric's name the sum of its series."""
        text = hosts.run(self.daemon.pid, "busybox", "wget", "-Y", "off", "-qO-", f"http://{METRICS_ADDRESS}/metrics")
        totals = collections.Counter()
        for name, labels, value in re.findall(r"^(\w+)(.*) (\S+)$", text, re.MULTILINE):
            totals.update(dict.fromkeys([name, name + labels], float(value)))
        return totals

    def peak_mib(self):
        return round(kib_field(Path(f"/proc/{self.daemon.pid}/status"), "VmHWM") / 1024)


class StubCluster:
    """A context manager that starts the managers, and on exit kills everything in the sandbox."""

    def __init__(self, sandbox, archive, orca):
        self.sandbox, self.archive, self.orca = sandbox, archive, orca
        self.switch = hosts.Switch(sandbox)
        self.stubs = Stubs(sandbox, bench_binary(orca, "stub_agents"), self.switch)
        self.managers, self.killed, self.services, self.tasks = [], [], [], 0

    def __enter__(self):
        first = self.start_daemon()
        first.run("swarm", "init", "--advertise-addr", first.address)
        self.managers.append(first)
        while len(self.managers) < MANAGERS:
            self.join_manager(self.start_daemon())
        return self

    def __exit__(self, *_):
        self.sandbox.kill_processes()
        self.stubs.close()
        self.switch.close()

    def start_daemon(self):
        node = Manager(self.sandbox, self.archive, self.orca, next(Manager.numbers))
        node.join_switch(self.switch, len(self.managers) + len(self.killed) + 1)
        return node

    def join_manager(self, node):
        """Joins a manager, and waits until it has the current state and a vote."""
        leader = self.leader()
        applied = leader.metrics()["orca_raft_applied_index"]
        token = leader.run("swarm", "join-token", "-q", "manager").strip()
        node.run("swarm", "join", "--token", token, f"{leader.address}:2377")
        self.managers.append(node)

        def has_caught_up():
            metrics = node.metrics()
            return metrics["orca_raft_applied_index"] >= applied and metrics[VOTERS] == len(self.managers)

        self.wait_for(f"{node.name} to catch up", has_caught_up)

    def leader(self):
        return self.wait_for("a leader", lambda: [it for it in self.managers if it.metrics()["orca_raft_leader"]])[0]

    def kill(self, manager):
        self.managers.remove(manager)
        self.killed.append(manager)
        manager.crash()

    def grow(self, nodes):
        """Joins stub agents until the cluster has `nodes` nodes, including the managers."""
        _, files = resource.getrlimit(resource.RLIMIT_NOFILE)
        if nodes > files // 2:
            raise Failed(f"a manager needs {2 * nodes} open files for {nodes} nodes; raise `ulimit -Hn`")
        while (missing := nodes - MANAGERS - self.stubs.count) > 0:
            self.stubs.add(self.leader(), min(missing, STUBS_PER_PROCESS))
            self.wait_for("the nodes to join", lambda: self.stubs.counters()["connected"] == self.stubs.count)

    def deploy(self, tasks, workload):
        """Creates services with `tasks` tasks in total, without waiting for the tasks."""
        if workload not in WORKLOADS:
            raise Failed(f"WORKLOAD must be one of {', '.join(WORKLOADS)}")
        leader, commands = self.leader(), []
        for number, first in enumerate(range(0, tasks, REPLICAS)):
            group, member = divmod(number, SERVICES_PER_NETWORK)
            self.services.append(f"app{group}-service{member}")
            flags = ["--name", self.services[-1], "--replicas", str(min(REPLICAS, tasks - first))]
            flags += ["--constraint", "node.role==worker", "--reserve-cpu", "0.1", "--reserve-memory", "256m"]
            if workload == "host":
                flags += ["--network", "host"]
            elif workload != "plain":
                if member == 0:
                    leader.run("network", "create", "--driver", "overlay", f"app{group}")
                flags += ["--network", f"app{group}"]
            if workload == "ingress" and member == 0:
                flags += ["--publish", f"{20000 + group}:80"]
            commands.append([self.orca, "service", "create", "--detach", "--no-resolve-image", *flags, f"{IMAGE}:1"])

        def create(argv):
            check_memory()
            done = subprocess.run(argv, env=leader.environment, capture_output=True, text=True, timeout=COMMAND_TIMEOUT)
            if done.returncode != 0:
                raise Failed(f"cannot create a service: {done.stderr.strip()}")

        with concurrent.futures.ThreadPoolExecutor(4) as threads:
            list(threads.map(create, commands))
        self.tasks = tasks

    def wait_for_tasks(self):
        """Waits until all tasks run and a manager has stored their statuses. Polling the stubs first is cheaper."""
        self.wait_for(
            f"{self.tasks} running tasks",
            lambda: self.stubs.counters()["running"] == self.tasks
            and self.managers[0].metrics()["orca_service_running_tasks"] == self.tasks,
        )

    def wait_until_quiet(self):
        """Waits until all agents are connected and have received nothing for two seconds."""

        def is_quiet():
            before = self.stubs.counters()
            time.sleep(2)
            after = self.stubs.counters()
            return after["connected"] == self.stubs.count and after["messages"] == before["messages"]

        self.wait_for("the assignments to stop changing", is_quiet)

    def marked_down(self):
        """Counts how often each hostname was marked down. Reads the logs, because polling misses short outages."""
        logs = "".join(node.log.read_text(errors="replace") for node in self.managers + self.killed)
        return collections.Counter(re.findall(r'node marked down.* hostname="?([\w-]+)', logs))

    def cpu_percent(self, seconds):
        """Waits for `seconds`, and returns each manager's CPU usage in that time, in percent of a core."""
        begin, before = time.perf_counter(), {node: node.meter.milliseconds() for node in self.managers}
        time.sleep(seconds)
        elapsed = time.perf_counter() - begin
        return {node: (node.meter.milliseconds() - start) / elapsed / 10 for node, start in before.items()}

    def wait_for(self, what, condition):
        """Polls until `condition` returns a true value, and returns it."""
        begin = time.perf_counter()
        while not (result := condition()):
            check_memory()
            for node in self.managers:
                if node.daemon.poll() is not None:
                    raise Failed(f"{node.name} exited with {node.daemon.returncode}\n{node.log_tail()}")
            if (elapsed := time.perf_counter() - begin) > TIMEOUT:
                raise Failed(f"timed out after {TIMEOUT} s waiting for {what}; stub agents: {self.stubs.counters()}")
            time.sleep(min(max(0.05, elapsed / 30), 1))
        return result


def check_memory():
    if kib_field(Path("/proc/meminfo"), "MemAvailable") < MEMORY_RESERVE_KIB:
        raise Failed("the machine is almost out of memory; use fewer nodes")
