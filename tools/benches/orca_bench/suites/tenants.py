"""Measures the leader's memory, and another stack's deployment, while a deployer with the default quota attacks."""

import contextlib
import os
import time
from pathlib import Path

from .. import engines, grpc, hostile
from ..hostile import Attack, Shape
from ..hosts import enter_thread
from ..measure import COMMAND_TIMEOUT, Failed, kib_field, ratios, round_count, rounded, spread, timed, timeout
from ..sandbox import Sandbox
from .base import SingleHostSuite

ROUNDS = 3
# How long an attack runs before the deployment starts, in seconds.
LEAD_SECONDS = 1
# The most calls that a user may have in progress.
UNREAD_CALLS = 512
# The most requests of the largest size that a user may have in progress.
LARGEST_CALLS = 2
VICTIM = "shop"
VICTIM_FILE = """
services:
  web: &service
    image: busybox
    command: [sleep, '10000']
    stop_grace_period: 0s
    deploy: {replicas: 2, update_config: {monitor: 1ms}}
  db: *service
"""
VICTIM_TASKS = 4


class Leader(engines.Orca):
    """The only manager of a swarm, with a deployer for each of the two stacks."""

    def __init__(self, sandbox, archive, program):
        super().__init__(sandbox, archive, program)
        enter_thread(self.daemon.pid)
        self.run("swarm", "init", "--advertise-addr", grpc.ADDRESS[0])
        for stack in (VICTIM, hostile.STACK):
            options = ["--role=deployer", "--stack", stack, "--address", grpc.ADDRESS[0], "-o", self.dir / stack]
            self.run("user", "create", stack, *options)

        self.run("context", "import", VICTIM, self.dir / VICTIM)
        self.hostile = self.dir / hostile.STACK
        self.file = self.dir / "stack.yml"
        self.file.write_text(VICTIM_FILE)

    def variables(self):
        return super().variables() | {"ORCA_CONFIG": str(self.dir / "config")}

    def daemon_argv(self):
        return [*super().daemon_argv(), "-H", "tcp://{}:{}".format(*grpc.ADDRESS), "--tlsverify"]

    def deploy_ms(self):
        """Deploys the victim as its deployer, and returns the time until its tasks run."""
        deploy = ["stack", "deploy", "--resolve-image=never", "--detach=false", "-c", self.file, VICTIM]
        cost = timed([*self.client, "--context", VICTIM, *deploy], self.environment)
        if (running := len(self.running())) != VICTIM_TASKS:
            raise Failed(f"{running} containers run after the deployment, instead of {VICTIM_TASKS}")
        return cost.wall_ms

    def fill(self, shape):
        """Deploys the hostile stack, and waits until all its tasks exist."""
        if error := grpc.error_of(self.hostile, shape.apply()):
            raise Failed(f"the hostile stack was refused: {error}")

        with timeout(COMMAND_TIMEOUT, "the hostile tasks"):
            while len(self.try_run("stack", "ps", "-q", hostile.STACK).stdout.split()) < shape.services * shape.replicas:
                time.sleep(0.1)

    def remove(self, *stacks):
        """Removes stacks, and waits until the daemon uses less than a tenth of a core."""
        self.run("stack", "rm", "--detach=false", *stacks)
        with timeout(COMMAND_TIMEOUT, "the daemon to become idle"):
            while True:
                before = self.meter.milliseconds()
                time.sleep(0.2)
                if self.meter.milliseconds() - before < 20:
                    return


def measure(leader, shape, attack):
    """Alternates between deployments on an empty cluster, and next to a stack of `shape` during `attack`."""
    leader.deploy_ms()
    leader.remove(VICTIM)

    quiet, attacked, client_percent = [], [], []
    for _ in range(round_count(ROUNDS)):
        quiet.append(leader.deploy_ms())
        leader.remove(VICTIM)

        leader.fill(shape)
        cpu, wall = time.process_time(), time.perf_counter()
        with attack.running():
            time.sleep(LEAD_SECONDS)
            attacked.append(leader.deploy_ms())
            client_percent.append(100 * (time.process_time() - cpu) / (time.perf_counter() - wall))
        leader.remove(VICTIM, hostile.STACK)

    return {
        "shape": shape._asdict(),
        "accepted": attack.accepted,
        "refused": attack.refused,
        "client_percent": spread(client_percent)["median"],
        "quiet_ms": spread(quiet),
        "attacked_ms": spread(attacked),
        **ratios(attacked, quiet),
        "target_ratio": 2,
        "peak_rss_mib": rounded(kib_field(Path(f"/proc/{leader.daemon.pid}/status"), "VmHWM") / 1024),
        "target_mib": 512,
    }


def calls():
    """Returns the number of concurrent changes."""
    text = os.environ.get("CALLS") or "32"
    if not text.isdigit():
        raise Failed(f"CALLS must be a number, not {text!r}")
    return int(text)


def measure_changes(leader, shape, concurrency=None):
    attack = Attack(leader.hostile, shape.changes(), concurrency or calls())
    results = measure(leader, shape, attack)
    if missing := attack.requests.keys() - attack.accepted.keys():
        raise Failed(f"the leader accepted no hostile {' or '.join(sorted(missing))}: {results}")
    return results


def most_replicas(leader):
    return Shape().largest(leader.hostile, "replicas", 1000).largest(leader.hostile, "padding_kib", 128)


class Suite(SingleHostSuite):
    @contextlib.contextmanager
    def leader(self):
        """Starts a new daemon, so that its peak memory belongs to one attack."""
        with Sandbox("tenants") as sandbox:
            yield Leader(sandbox, self.archive, self.orca_binary)

    def services(self):
        """Updates, plans and scales the most services, each nearly as large as the block that it is charged for."""
        with self.leader() as leader:
            return measure_changes(leader, Shape(variables=130, padding_kib=2).largest(leader.hostile, "services", 512))

    def replicas(self):
        """Updates, plans and scales the most replicas, with the largest spec that so many can have."""
        with self.leader() as leader:
            return measure_changes(leader, most_replicas(leader))

    def configs(self):
        """Updates, plans and scales a service with the most configs of the largest size."""
        with self.leader() as leader:
            return measure_changes(leader, Shape().largest(leader.hostile, "configs", 17), LARGEST_CALLS)

    def refused(self):
        """Sends requests near the limits on bytes and fields, which exceed the quota."""
        with self.leader() as leader:
            most_fields = Shape().largest(leader.hostile, "services", 4000, "too many fields", Shape.malformed)
            requests = {"bytes": Shape(services=12, configs=16).apply(), "fields": most_fields.apply()}
            for name, request in requests.items():
                if "quota" not in (error := grpc.error_of(leader.hostile, request) or "it was accepted"):
                    raise Failed(f"the request with the most {name} must exceed a quota, but: {error}")

        # The checks used up the deployer's burst. Pacing also makes the queued calls take minutes.
        with self.leader() as leader:
            return measure(leader, Shape(), Attack(leader.hostile, requests, calls(), waits=False))

    def unread(self):
        """Opens lists and watches of the most replicas, and does not read the responses."""
        with self.leader() as leader:
            attack = Attack(leader.hostile, hostile.reads(), UNREAD_CALLS, reads=False)
            results = measure(leader, most_replicas(leader), attack)
            if not attack.accepted:
                raise Failed(f"the leader answered no hostile read: {results}")
            return results


MEASUREMENTS = [Suite.services, Suite.replicas, Suite.configs, Suite.refused, Suite.unread]
