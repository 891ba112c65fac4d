"""Compares Orca clusters with Docker Swarm and Nomad. Each node runs in a separate network namespace."""

import concurrent.futures
import http.client
import json
import socket
import subprocess
import time

from .. import engines, volumes
from ..clusters import POLL, SLEEP, TIMEOUT, Cluster
from ..dashboard import measure as measure_dashboard
from ..measure import Failed, bench_binary, compare, timeout
from ..hosts import Switch
from ..nomad import NomadCluster, NomadNode
from ..sandbox import busybox
from ..stub_cluster import StubCluster

NODES, MANAGERS = 5, 3
REPLICAS = 50
UPDATED_REPLICAS = 20
ROUNDS = 3
WITH_SWARM, WITH_NOMAD = ("orca", "swarm"), ("orca", "swarm", "nomad")
# Swarm marks a node down after three missed heartbeats, or 15 seconds. Orca's default is 5 seconds.
SWARM_NODE_TIMEOUT = 15
# Seconds to let a cluster settle, to measure it while idle, and to write to it.
SETTLE_SECONDS, IDLE_SECONDS, WRITE_SECONDS = 15, 20, 5


class Suite:
    """Starts clusters on first use. Measurements that leave a cluster as they found it share it."""

    def __init__(self, orca, sandbox):
        self.sandbox, self.orca = sandbox, orca
        self.archive = engines.archive(sandbox, busybox(sandbox.dir / "busybox"))
        self.started, self.clusters = 0, {}

    def start(self, name, size=NODES, managers=MANAGERS):
        self.started += 1
        switch = Switch(self.sandbox)
        nodes = [self.node(name, f"{self.started}-{number}") for number in range(1, size + 1)]
        # Kill the processes, because a cluster that has lost managers cannot shut down cleanly.
        self.sandbox.at_exit(self.reset)
        for number, node in enumerate(nodes, 1):
            node.join_switch(switch, number)
        return NomadCluster(nodes, managers) if name == "nomad" else Cluster(name, nodes, managers)

    def node(self, name, number):
        if name == "orca":
            return engines.OrcaNode(self.sandbox, self.archive, self.orca, number)
        return (NomadNode if name == "nomad" else engines.DockerNode)(self.sandbox, self.archive, number)

    def reset(self):
        """Kills every cluster."""
        self.clusters.clear()
        self.sandbox.kill_processes()

    def alone(self, name, measure, **shape):
        """Runs `measure` on a new cluster, while no other cluster is running."""
        self.reset()
        try:
            return measure(self.start(name, **shape))
        finally:
            self.reset()

    def compare_fresh(self, names, measure, **shape):
        """Compares engines, with a new cluster for every sample."""
        return compare(names, lambda name: self.alone(name, measure, **shape), ROUNDS)

    def compare_shared(self, names, measure, rounds=ROUNDS):
        """Compares engines on the shared clusters."""
        try:
            self.clusters |= {name: self.start(name) for name in names if name not in self.clusters}
            return compare([self.clusters[name] for name in names], measure, rounds)
        except Failed:
            self.reset()
            raise

    def write_orca(self, node, clients):
        """Returns configs created per second. Uses a Rust client, because Python would be the bottleneck."""
        program = bench_binary(self.orca, "commits")
        argv = [program, f"{node.run_dir}/orca.sock", str(clients), str(WRITE_SECONDS)]
        with timeout(engines.TIMEOUT, "`commits` to exit"):
            process = subprocess.run(argv, capture_output=True, text=True)
        if process.returncode != 0:
            raise Failed(f"commits: {process.stderr.strip()}")
        return float(process.stdout)


def seconds_to_run(cluster, start, *args):
    """Times `start`, which acts through the leader and returns the name of a service. Then removes that service."""
    leader, begin = cluster.leader(), time.perf_counter()
    name = start(leader, *args)
    seconds = time.perf_counter() - begin
    cluster.remove(name)
    return seconds


def create(suite):
    """Time until all 50 replicas of a new service are running."""

    def measure(cluster):
        return {"s": seconds_to_run(cluster, cluster.start_replicas, REPLICAS)}

    return {**suite.compare_shared(WITH_NOMAD, measure), "target": 0.07}


def job(suite):
    """Time from submitting a job until it completes."""

    def measure(cluster):
        return {"ms": seconds_to_run(cluster, cluster.run_job) * 1000}

    return {**suite.compare_shared(WITH_NOMAD, measure, rounds=9), "target_ms": 300}


def leader_loss(suite):
    """Time from killing the leader of three managers until another manager accepts a write."""

    def measure(cluster):
        leader = cluster.leader()
        begin = time.perf_counter()
        leader.crash()
        wait_for_write(next(node for node in cluster.managers if node is not leader))
        return {"s": time.perf_counter() - begin}

    return {**suite.compare_fresh(WITH_NOMAD, measure, size=MANAGERS), "target_s": 2}


def wait_for_write(node):
    """Starts a write at growing intervals until one attempt succeeds. Attempts overlap because Swarm blocks a
    request that finds no leader for 20 s, even if a leader is elected meanwhile.
    """
    argv = node.write_argv()
    quiet = {"stdin": subprocess.DEVNULL, "stdout": subprocess.DEVNULL, "stderr": subprocess.DEVNULL}
    begin, due, attempts = time.perf_counter(), 0, []
    try:
        with timeout(TIMEOUT, f"a service on {node.name} after the leader was killed"):
            while all(attempt.poll() != 0 for attempt in attempts):
                if (now := time.perf_counter() - begin) >= due:
                    attempts.append(subprocess.Popen(argv, env=node.environment, **quiet))
                    due = now * 1.1 + POLL
                time.sleep(POLL / 4)
    finally:
        for attempt in attempts:
            attempt.kill()
            attempt.wait()


def worker_loss(suite):
    """Time from killing a worker until its tasks run on other nodes, with Swarm's timeout on both sides."""

    def measure(cluster):
        leader, lost, count = cluster.leader(), cluster.nodes[-1], 2 * NODES
        if cluster.name == "orca":
            leader.run("swarm", "update", "--dispatcher-heartbeat", f"{SWARM_NODE_TIMEOUT}s")
        name = cluster.start_replicas(leader, count)
        begin = time.perf_counter()
        lost.crash()
        cluster.wait_for_tasks(leader, name, count, lambda node, _: node != lost.name)
        return {"s": time.perf_counter() - begin}

    return {**suite.compare_fresh(WITH_SWARM, measure), "target_s": SWARM_NODE_TIMEOUT + 1}


def rolling(suite):
    """Time to update the image of 20 tasks, two at a time."""

    def measure(cluster):
        for node in cluster.nodes:
            node.run("tag", "busybox", "busybox:next")
        # `--init` forwards the stop signal. Without it, both engines would wait out the grace period.
        flags = ["--replicas", str(UPDATED_REPLICAS), "--update-parallelism", "2", "--init"]
        name = cluster.create(*flags, command=SLEEP, tasks=UPDATED_REPLICAS)

        def update(leader):
            leader.run("service", "update", "--detach", *leader.create_flags, "--image", "busybox:next", name)
            cluster.wait_for_tasks(leader, name, UPDATED_REPLICAS, lambda _, image: "busybox:next" in image)
            return name

        return {"s": seconds_to_run(cluster, update)}

    return {**suite.compare_shared(WITH_SWARM, measure), "target": 0.2}


def commits(suite):
    """Configs created per second by 16 and by 64 clients."""

    def measure(cluster):
        leader = cluster.leader()
        write = suite.write_orca if cluster.name == "orca" else write_docker
        return {f"per_s_{clients}": write(leader, clients) for clients in (16, 64)}

    return {**suite.compare_fresh(WITH_SWARM, measure), "target_16": 10, "target_64": 20}


class UnixConnection(http.client.HTTPConnection):
    def __init__(self, path):
        super().__init__("localhost")
        self.path = path

    def connect(self):
        self.sock = socket.socket(socket.AF_UNIX)
        self.sock.settimeout(engines.TIMEOUT)
        self.sock.connect(self.path)


def write_docker(node, clients):
    """Returns configs created per second, with one request in flight per client as in the `commits` binary."""
    end = time.perf_counter() + WRITE_SECONDS

    def write(client):
        connection, count = UnixConnection(f"{node.dir}/docker.sock"), 0
        while time.perf_counter() < end:
            body = json.dumps({"Name": f"config-{clients}-{client}-{count}", "Data": "eA=="})
            connection.request("POST", "/configs/create", body, {"Content-Type": "application/json"})
            response = connection.getresponse()
            text = response.read().decode(errors="replace")
            if response.status != 201:
                raise Failed(f"cannot create a config on {node.name}: {response.status} {text.strip()}")
            count += 1
        return count

    with concurrent.futures.ThreadPoolExecutor(clients) as threads:
        return sum(threads.map(write, range(clients))) / WRITE_SECONDS


def idle(suite):
    """CPU usage of the busiest of five idle managers with 20 tasks each."""

    def measure(cluster):
        cluster.start_replicas(cluster.leader(), 20 * NODES)
        time.sleep(SETTLE_SECONDS)
        before = [node.meter.milliseconds() for node in cluster.nodes]
        time.sleep(IDLE_SECONDS)
        samples = [node.meter.milliseconds() - start for node, start in zip(cluster.nodes, before)]
        return {"percent": max(samples) / IDLE_SECONDS / 10}

    return {**suite.compare_fresh(WITH_SWARM, measure, managers=NODES), "target_percent": 1}


def volume_move(suite):
    """Rate, memory and downtime of moving the idle volume of a running service, against rsync."""
    return suite.alone("orca", lambda cluster: volumes.measure(suite.sandbox, cluster))


def dashboard(suite):
    """Speed and cost of the dashboard with 100 nodes and 5,000 tasks."""
    suite.reset()
    with StubCluster(suite.sandbox, suite.archive, suite.orca) as cluster:
        yield from measure_dashboard(cluster)


MEASUREMENTS = [create, job, rolling, leader_loss, worker_loss, commits, idle, volume_move, dashboard]
