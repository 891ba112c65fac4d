"""Forms an Orca or Swarm cluster and runs services on it."""

import time

from .measure import timeout

# Timeout for a cluster to converge, in seconds.
TIMEOUT = 180
POLL = 0.02
SLEEP = ["sleep", "1000"]
# As PID 1, `sleep` ignores SIGTERM, so removing its service would wait out the grace period.
KILL = ["--stop-signal", "SIGKILL"]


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
        self.remove(self.create("--mode", "global", *KILL, command=SLEEP, tasks=len(nodes)))

    def leader(self):
        """Waits for a leader and returns it."""

        def is_leader(node):
            queried = node.try_run("node", "inspect", "self", "--format", "{{.ManagerStatus.Leader}}")
            return queried.stdout.strip() == "true"

        return wait_for(f"a leader of {self.name}", lambda: next(filter(is_leader, self.alive(self.managers)), None))

    def submit(self, node, *flags, command):
        """Creates a service through `node` and returns its name."""
        self.count += 1
        name = f"service{self.count}"
        node.run("service", "create", "--name", name, *node.create_flags, *flags, "busybox", *command)
        return name

    def create(self, *flags, command, tasks, node=None):
        """Creates a service, waits until `tasks` tasks are running, and returns its name."""
        node = node or self.leader()
        name = self.submit(node, "--detach", *flags, command=command)
        self.wait_for_tasks(node, name, tasks)
        return name

    def start_replicas(self, node, count):
        """Starts a service of `count` sleeping tasks and returns its name."""
        return self.create("--replicas", str(count), *KILL, command=SLEEP, tasks=count, node=node)

    def run_job(self, node):
        """Runs a job to completion and returns its name."""
        return self.submit(node, "--quiet", "--mode", "replicated-job", command=["true"])

    def wait_for_tasks(self, queried, name, count, matches=lambda node, image: True):
        """Waits until the manager `queried` reports `count` running tasks that match the predicate."""
        template = "{{.Node}}|{{.Image}}|{{.CurrentState}}"

        def running():
            output = queried.try_run("service", "ps", name, "--filter", "desired-state=running", "--format", template).stdout
            tasks = [line.split("|") for line in output.splitlines()]
            return sum(state.startswith("Running") and matches(node, image) for node, image, state in tasks) >= count

        wait_for(f"{count} tasks of {name} on {self.name}", running)

    def remove(self, name):
        self.leader().run("service", "rm", name)
        wait_for_no_containers(self.nodes)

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


def wait_for_no_containers(nodes):
    """Waits until the containers are deleted, so that one cluster's cleanup does not slow down the next cluster."""
    for node in nodes:
        wait_for(f"the removal of the containers on {node.name}", lambda: not node.run("ps", "-aq").strip())
