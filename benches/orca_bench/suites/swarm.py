"""Compares Orca clusters with Docker Swarm. Each node runs in a separate network namespace."""

import concurrent.futures
import http.client
import json
import socket
import subprocess
import time

from .. import engines, volumes
from ..dashboard import measure as measure_dashboard
from ..measure import Failed, bench_binary, rounded, timeout
from ..hosts import Switch
from ..sandbox import busybox
from ..stub_cluster import StubCluster

NODES, MANAGERS = 5, 3
REPLICAS = 50
UPDATED_REPLICAS = 20
# Number of leaders to kill in sequence. Five managers lose quorum after more than two.
FAILOVERS = 2
# Timeout for a cluster to converge, in seconds.
TIMEOUT = 180
POLL = 0.02
# Swarm marks a node down after three missed heartbeats, or 15 seconds. Orca's default is 5 seconds.
SWARM_NODE_TIMEOUT = 15
# Seconds to let a cluster settle, to measure it while idle, and to write to it.
SETTLE_SECONDS, IDLE_SECONDS, WRITE_SECONDS = 15, 20, 5


class Cluster:
    """A cluster of one engine, in which the first `managers` nodes are managers."""

    def __init__(self, name, nodes, managers):
        self.name, self.nodes, self.managers = name, nodes, nodes[:managers]
        first = nodes[0]
        first.run("swarm", "init", "--advertise-addr", first.address)
        for number, node in enumerate(nodes[1:], 2):
            role = "manager" if number <= managers else "worker"
            token = first.run("swarm", "join-token", "-q", role).strip()
            node.run("swarm", "join", "--token", token, f"{first.address}:2377")
        self.count = 0
        # Warm up by running the image on every node.
        self.remove(self.create("--mode", "global", command=["sleep", "1000"], tasks=len(nodes)))

    def leader(self):
        """Waits for a leader and returns it."""

        def is_leader(node):
            queried = node.try_run("node", "inspect", "self", "--format", "{{.ManagerStatus.Leader}}")
            return queried.stdout.strip() == "true"

        return wait_for(f"a leader of {self.name}", lambda: next(filter(is_leader, self.alive(self.managers)), None))

    def create(self, *flags, command, tasks, image="busybox"):
        """Creates a service, waits until `tasks` tasks are running, and returns its name."""
        self.count += 1
        name = f"service{self.count}"
        node = self.leader()
        node.run("service", "create", "--detach", "--name", name, *node.create_flags, *flags, image, *command)
        self.wait_for_tasks(name, tasks)
        return name

    def wait_for_tasks(self, name, count, matches=lambda node, image: True):
        """Waits until `count` tasks that match the predicate are running."""
        queried, template = self.leader(), "{{.Node}}|{{.Image}}|{{.CurrentState}}"

        def running():
            output = queried.try_run("service", "ps", name, "--filter", "desired-state=running", "--format", template).stdout
            tasks = [line.split("|") for line in output.splitlines()]
            return sum(state.startswith("Running") and matches(node, image) for node, image, state in tasks) >= count

        wait_for(f"{count} tasks of {name} on {self.name}", running)

    def remove(self, name):
        self.leader().run("service", "rm", name)
        wait_for(f"the removal of {name}", lambda: all(not node.run("ps", "-q").strip() for node in self.alive(self.nodes)))

    @staticmethod
    def alive(nodes):
        return [node for node in nodes if node.daemon.poll() is None]


def wait_for(what, condition):
    """Polls until `condition` returns a true value, and returns it. Backs off, because polling loads the daemon."""
    begin = time.perf_counter()
    with timeout(TIMEOUT, what):
        while not (response := condition()):
            time.sleep(max(POLL, (time.perf_counter() - begin) / 30))
        return response


class Suite:
    """Creates a fresh cluster of each engine for every measurement."""

    def __init__(self, orca, sandbox):
        self.sandbox, self.orca = sandbox, orca
        self.archive = engines.archive(sandbox, busybox(sandbox.dir / "busybox"))
        self.clusters = 0

    def each(self, measure, managers=MANAGERS, names=("orca", "docker")):
        """Runs `measure` on a new cluster of each engine, one engine at a time."""
        results = {}
        for name in names:
            self.clusters += 1
            switch = Switch(self.sandbox)
            try:
                nodes = [self.node(name, f"{self.clusters}-{number}") for number in range(1, NODES + 1)]
                for number, node in enumerate(nodes, 1):
                    node.join_switch(switch, number)
                results[name] = measure(Cluster(name, nodes, managers))
            finally:
                # Kill the processes, because a cluster that has lost managers cannot shut down cleanly.
                self.sandbox.kill_processes()
                switch.close()
        return results

    def node(self, name, number):
        if name == "orca":
            return engines.OrcaNode(self.sandbox, self.archive, self.orca, number)
        return engines.DockerNode(self.sandbox, self.archive, number)

    def write_orca(self, node, clients):
        """Returns configs created per second. Uses a Rust client, because Python would be the bottleneck."""
        program = bench_binary(self.orca, "commits")
        argv = [program, f"{node.run_dir}/orca.sock", str(clients), str(WRITE_SECONDS)]
        with timeout(engines.TIMEOUT, "`commits` to exit"):
            process = subprocess.run(argv, capture_output=True, text=True)
        if process.returncode != 0:
            raise Failed(f"commits: {process.stderr.strip()}")
        return float(process.stdout)


def compare(results, target, unit="s"):
    """Returns both results, the ratio of Orca's to Docker's, and the target for that ratio."""
    ours, theirs = results["orca"], results["docker"]
    metrics = {f"{name}_{unit}": rounded(metric) for name, metric in results.items()}
    return {**metrics, "ratio": rounded(ours / theirs), "target": target}


def create(suite):
    """Time until all 50 replicas of a new service are running."""

    def measure(cluster):
        begin = time.perf_counter()
        cluster.create("--replicas", str(REPLICAS), command=["sleep", "1000"], tasks=REPLICAS)
        return time.perf_counter() - begin

    return compare(suite.each(measure), 0.09)


def leader_loss(suite):
    """Time from killing the leader until another manager accepts a write, as the mean of two failovers."""

    def measure(cluster):
        samples = []
        for _ in range(FAILOVERS):
            leader = cluster.leader()
            other = next(node for node in cluster.alive(cluster.managers) if node is not leader)
            begin = time.perf_counter()
            leader.crash()
            wait_for_write(other)
            samples.append(time.perf_counter() - begin)
        return sum(samples) / FAILOVERS

    return {**compare(suite.each(measure, managers=NODES), None), "target_s": 2}


def wait_for_write(node):
    """Starts `service create` at growing intervals until one attempt succeeds. Attempts overlap because Swarm blocks a
    request that finds no leader for 20 s, even if a leader is elected meanwhile.
    """
    argv = [*node.client, "service", "create", "--detach", "--replicas", "0", *node.create_flags, "busybox", "true"]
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
    """Time from killing a worker until its tasks run on other nodes. Orca is also measured with Swarm's timeout."""

    def measure(cluster):
        count = 2 * NODES
        name = cluster.create("--replicas", str(count), command=["sleep", "1000"], tasks=count)
        lost = cluster.nodes[-1]
        begin = time.perf_counter()
        lost.crash()
        cluster.wait_for_tasks(name, count, lambda node, _: node != lost.name)
        return time.perf_counter() - begin

    def measure_with_swarm_timeout(cluster):
        cluster.leader().run("swarm", "update", "--dispatcher-heartbeat", f"{SWARM_NODE_TIMEOUT}s")
        return measure(cluster)

    results = suite.each(measure)
    same_timeout = suite.each(measure_with_swarm_timeout, names=["orca"])["orca"]
    same = {"orca_same_deadline_s": rounded(same_timeout), "ratio_same_deadline": rounded(same_timeout / results["docker"])}
    return {**compare(results, None), **same, "target_s": 6}


def rolling(suite):
    """Time to update the image of 20 tasks, two at a time."""

    def measure(cluster):
        for node in cluster.nodes:
            node.run("tag", "busybox", "busybox:next")
        # `--init` forwards the stop signal. Without it, both engines would wait out the grace period.
        flags = ["--replicas", str(UPDATED_REPLICAS), "--update-parallelism", "2", "--init"]
        name = cluster.create(*flags, command=["sleep", "1000"], tasks=UPDATED_REPLICAS)
        leader = cluster.leader()
        begin = time.perf_counter()
        leader.run("service", "update", "--detach", *leader.create_flags, "--image", "busybox:next", name)
        cluster.wait_for_tasks(name, UPDATED_REPLICAS, lambda _, image: "busybox:next" in image)
        return time.perf_counter() - begin

    return compare(suite.each(measure), 0.2)


def job(suite):
    """Time from submitting a job until it completes, as the best of ten."""

    def measure(cluster):
        node, samples = cluster.leader(), []
        for number in range(10):
            command = ["--mode", "replicated-job", "--name", f"job{number}", *node.create_flags, "busybox", "true"]
            begin = time.perf_counter()
            node.run("service", "create", "--quiet", *command)
            samples.append(time.perf_counter() - begin)
        return min(samples) * 1000

    return {**compare(suite.each(measure), None, "ms"), "target_ms": 300}


def commits(suite):
    """Configs created per second by 16 and by 64 clients, relative to Swarm's better result."""

    def measure(cluster):
        leader = cluster.leader()
        write = suite.write_orca if cluster.name == "orca" else write_docker
        return {clients: write(leader, clients) for clients in (16, 64)}

    results = suite.each(measure)
    best = max(results["docker"].values())
    metrics = {f"{name}_{clients}": rounded(rate) for name, rates in results.items() for clients, rate in rates.items()}
    times = {f"times_{clients}": rounded(rate / best) for clients, rate in results["orca"].items()}
    return {**metrics, **times, "target_16": 10, "target_64": 20}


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
        count = 20 * NODES
        cluster.create("--replicas", str(count), command=["sleep", "1000"], tasks=count)
        time.sleep(SETTLE_SECONDS)
        before = [node.meter.milliseconds() for node in cluster.nodes]
        time.sleep(IDLE_SECONDS)
        samples = [node.meter.milliseconds() - start for node, start in zip(cluster.nodes, before)]
        return max(samples) / IDLE_SECONDS / 10

    return {**compare(suite.each(measure, managers=NODES), None, "percent"), "target_percent": 1}


def volume_move(suite):
    """Rate, memory and downtime of moving the idle volume of a running service, against rsync."""
    return suite.each(lambda cluster: volumes.measure(suite.sandbox, cluster), names=["orca"])["orca"]


def dashboard(suite):
    """Speed and cost of the dashboard with 100 nodes and 5,000 tasks."""
    with StubCluster(suite.sandbox, suite.archive, suite.orca) as cluster:
        yield from measure_dashboard(cluster)


MEASUREMENTS = [create, leader_loss, worker_loss, rolling, job, commits, idle, volume_move, dashboard]
