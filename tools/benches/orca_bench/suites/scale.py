"""Measures three real managers with many stub agents, and one node with many real containers."""

import os
import time

from .. import engines
from ..measure import Failed, bench_binary, pss_mib, rounded, run_json, spread, timed
from ..stub_cluster import IMAGE, MANAGERS, REPLICAS, StubCluster
from .base import SingleHostSuite
from .swarm import wait_for_write

TASKS_PER_NODE = 20
UPDATE_PARALLELISM = 10
SETTLE_SECONDS, IDLE_SECONDS = 3, 10
# The phases that PHASES can select. `join` and `converge` always run.
OPTIONAL_PHASES = ("idle", "lists", "rolling", "failover", "catch_up", "overload")
CONCURRENT_STARTS = 50


class Suite(SingleHostSuite):
    def cluster(self):
        """Runs the phases on one cluster of each size in NODES."""
        sizes, workload = words("NODES", "100 1000 5000"), os.environ.get("WORKLOAD", "plain")
        selected = words("PHASES", " ".join(OPTIONAL_PHASES))
        if not set(selected) <= {"join", "converge", *OPTIONAL_PHASES}:
            raise Failed(f"PHASES must list some of join, converge, {', '.join(OPTIONAL_PHASES)}")
        if {"failover", "overload"} <= set(selected):
            # Both kill a manager, so the first one must be replaced.
            selected.append("catch_up")
        phases = ["join", "converge", *(phase for phase in OPTIONAL_PHASES if phase in selected)]
        if not all(size.isdigit() and int(size) > MANAGERS for size in sizes):
            raise Failed(f"NODES must list numbers above {MANAGERS}")
        for nodes in map(int, sizes):
            with StubCluster(self.sandbox, self.archive, self.orca_binary) as cluster:
                run = Run(cluster, nodes, workload)
                for phase in phases:
                    yield f"{nodes} {workload} {phase}", run.measure(getattr(run, phase))

    def containers(self):
        """Time and memory to run 1,000 real containers on one node."""
        count = int(os.environ.get("CONTAINERS", 1000))
        node = engines.Orca(self.sandbox, self.archive, self.orca_binary)
        batches = [min(CONCURRENT_STARTS, count - first) for first in range(0, count, CONCURRENT_STARTS)]
        times = [node.run_concurrently(batch) for batch in batches]
        time.sleep(SETTLE_SECONDS)
        before = node.meter.milliseconds()
        time.sleep(IDLE_SECONDS)
        idle = (node.meter.milliseconds() - before) / IDLE_SECONDS / 10
        return {
            "running": len(node.running()),
            "start_s": rounded(sum(times) / 1000),
            "ms_per_container": {"first": rounded(times[0] / batches[0]), "last": rounded(times[-1] / batches[-1])},
            "slowdown": rounded(times[-1] / batches[-1] / (times[0] / batches[0])),
            "target_slowdown": 1.2,
            "idle_percent": rounded(idle),
            "daemons_mib": pss_mib(node.daemons()),
            "shims_mib": pss_mib(node.shims()),
            "ps_ms": latency(node, "ps"),
            "restart_s": restart(node),
            "remove_s": seconds(node.remove_all),
        }


def words(variable, default):
    return (os.environ.get(variable) or default).replace(",", " ").split()


def restart(node):
    """Returns the seconds from killing the daemon until a new container has reached one of the running containers."""
    containers = sorted(node.running())
    inspect = ["inspect", "--format", "{{.NetworkSettings.Networks.bridge.IPAddress}} {{.State.Pid}}", *containers]
    before, begin = node.run(*inspect), time.perf_counter()
    node.restart()
    node.run("run", "--rm", "busybox", "ping", "-c", "1", before.split()[0])
    elapsed = since(begin)
    if node.run(*inspect) != before:
        raise Failed("restarting the daemon changed the address or process of a container")
    return elapsed


def since(begin):
    return rounded(time.perf_counter() - begin)


def seconds(function, *args):
    begin = time.perf_counter()
    function(*args)
    return since(begin)


def latency(node, *args):
    """Returns a command's time in milliseconds, or its error: a response that is too large is also a result."""
    try:
        return spread([timed([*node.client, *args], node.environment).wall_ms for _ in range(5)])
    except Failed as error:
        return {"error": str(error)}


class Run:
    """The phases of one run. Each continues with the cluster that the previous phase left."""

    def __init__(self, cluster, nodes, workload):
        self.cluster, self.stubs, self.nodes, self.workload = cluster, cluster.stubs, nodes, workload

    def measure(self, phase):
        """Runs a phase, and adds the fields that all phases have."""
        cluster = self.cluster
        before, down, term = self.stubs.counters(), cluster.marked_down(), self.term()
        cpu = {node: node.meter.milliseconds() for node in cluster.managers}
        self.stubs.lag = 0
        fields = phase()
        after, killed = self.stubs.counters(), {node.name for node in cluster.killed}
        retries = after["retries"] - before["retries"]
        return fields | {
            "wrongly_down": len(set(cluster.marked_down() - down) - killed),
            "elections": self.term() - term,
            "manager_cpu_s": rounded(max(node.meter.milliseconds() - start for node, start in cpu.items()) / 1000),
            "manager_peak_mib": max(node.peak_mib() for node in cluster.managers),
            "assignments": after["messages"] - before["messages"],
            "assignments_mb": rounded((after["bytes"] - before["bytes"]) / 1e6),
            "stubs_lag_s": rounded(self.stubs.lag),
            "session_retries": retries,
            **({"session_error": after["last_error"]} if retries else {}),
        }

    def term(self):
        return int(self.cluster.managers[0].metrics()["orca_raft_term"])

    def join(self):
        """Time until all nodes have a session. Managers admit 200 workers per second after the first 200."""
        return {"s": seconds(self.cluster.grow, self.nodes)}

    def converge(self):
        """Time from the first `service create` until all tasks are running."""
        begin = time.perf_counter()
        submit = seconds(self.cluster.deploy, self.nodes * TASKS_PER_NODE, self.workload)
        self.cluster.wait_for_tasks()
        return {"tasks": self.cluster.tasks, "s": since(begin), "submit_s": submit, "target_s": 60}

    def idle(self):
        """CPU usage and memory of the leader and of the busier follower."""
        self.cluster.wait_until_quiet()
        leader = self.cluster.leader()
        cpu = self.cluster.cpu_percent(IDLE_SECONDS)
        memory = {node: pss_mib([node.daemon.pid]) for node in cpu}
        return {
            "percent": {"leader": rounded(cpu.pop(leader)), "follower": rounded(max(cpu.values()))},
            "mib": {"leader": memory.pop(leader), "follower": max(memory.values()), "stubs": self.stubs.memory_mib()},
            "target_mib": 2048,
        }

    def lists(self):
        """Latency of the list commands on the leader."""
        leader = self.cluster.leader()
        return {
            "service_ls_ms": latency(leader, "service", "ls"),
            "service_ps_ms": latency(leader, "service", "ps", self.cluster.services[0]),
            "node_ls_ms": latency(leader, "node", "ls"),
        }

    def rolling(self):
        """Time to update one service. Its size is fixed, so the time should not depend on the number of nodes."""
        cluster, image = self.cluster, f"{IMAGE}:2"
        leader, service, replicas = cluster.leader(), cluster.services[0], min(REPLICAS, cluster.tasks)
        started, begin = self.stubs.counters()["started"], time.perf_counter()
        flags = ["--no-resolve-image", "--update-parallelism", str(UPDATE_PARALLELISM), "--image", image]
        leader.run("service", "update", "--detach", *flags, service)
        cluster.wait_for("the new tasks", lambda: self.stubs.counters()["started"] >= started + replicas)
        ps = ["service", "ps", service, "--format", "{{.Image}} {{.CurrentState}}"]
        cluster.wait_for("the update", lambda: leader.run(*ps).count(f"{image} Running") >= replicas)
        return {"replicas": replicas, "s": since(begin)}

    def failover(self):
        """Time from killing the leader until a write succeeds, and until every agent has new assignments."""
        cluster, leader = self.cluster, self.cluster.leader()
        started, begin = self.stubs.counters()["started"], time.perf_counter()
        cluster.kill(leader)
        wait_for_write(cluster.managers[0])
        write = since(begin)

        def have_reconnected():
            elapsed, counters = time.perf_counter() - begin, self.stubs.counters()
            return counters["connected"] == self.stubs.count and counters["oldest_session_s"] < elapsed

        cluster.wait_for("the agents to reconnect", have_reconnected)
        reconnect = since(begin)
        # All deadlines start at the election, so any node that is late is marked down along with the old leader.
        cluster.wait_for("the old leader to be marked down", lambda: cluster.marked_down()[leader.name])
        times = {"write_s": write, "reconnect_s": reconnect, "detect_s": since(begin)}
        cluster.wait_for_tasks()
        replaced = self.stubs.counters()["started"] - started
        return times | {"tasks_replaced": replaced, "target_wrongly_down": 0}

    def catch_up(self):
        """Time until a new manager, which replaces the killed one, has the state and a vote."""
        leader = self.cluster.leader()
        for killed in self.cluster.killed:
            leader.run("node", "demote", killed.name)
        node, has_snapshot = self.cluster.start_daemon(), leader.metrics()["orca_raft_snapshot_index"] > 0
        return {"s": seconds(self.cluster.join_manager, node), "leader_has_snapshot": has_snapshot}

    def overload(self):
        """Sends a burst of writes, kills the leader, and counts the acknowledged writes that the new leader lacks."""
        cluster, leader, writes = self.cluster, self.cluster.leader(), int(os.environ.get("WRITES", 20000))
        begin = time.perf_counter()
        result = run_json([bench_binary(cluster.orca, "overload"), leader.run_dir / "orca.sock", str(writes)])
        fields = {"writes": writes, "s": since(begin), "leader_peak_mib": leader.peak_mib()}
        fields["refusals_counted"] = leader.metrics().get("orca_overload_refusals_total", 0)
        cluster.kill(leader)
        acknowledged = set(result["acknowledged"])
        stored = set(cluster.leader().run("config", "ls", "--format", "{{.Name}}").split())
        fields["stored_unacknowledged"] = sum(name.startswith("overload-") for name in stored - acknowledged)
        return fields | result | {"acknowledged": len(acknowledged), "lost": len(acknowledged - stored)}


MEASUREMENTS = [Suite.cluster, Suite.containers]
