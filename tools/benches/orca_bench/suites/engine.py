"""Compares a single Orca node with Docker, Podman and crun."""

import functools
import json
import statistics
from pathlib import Path

from .. import autoscaling, engine_api, health, plan, pods, project, proxy, rootless, scaling, shim, streams
from ..measure import MIB, bench_binary, compare, pss_bytes, rounded, run_json, spread
from ..podman import Podman
from .base import SingleHostSuite

CONTAINERS = 50
LOG_BYTES = 1 << 30


class Suite(SingleHostSuite):
    @functools.cached_property
    def with_podman(self):
        return [self.orca, self.docker, Podman(self.sandbox, self.archive)]

    def binary_bytes(self):
        """Size of the release binary."""
        return {"bytes": self.orca_binary.stat().st_size}

    def shim_cpu(self):
        return shim.measure(self.sandbox, self.orca_binary)

    def time_command(self, *command):
        def sample(engine):
            cost = engine.timed(*command)
            # Podman's monitor and containers run outside the metered cgroups.
            return {"wall_ms": cost.wall_ms} if isinstance(engine, Podman) else cost._asdict()

        return compare(self.with_podman, sample, 15, warm_up=True)

    def run_rm(self):
        """`run --rm busybox true` on each engine's default network."""
        return {**self.time_command("run", "--rm", "busybox", "true"), "target": 0.06}

    def rootless_run_rm(self):
        """`run --rm busybox true` as an ordinary user."""
        return {**rootless.run_rm(self.orca_binary, self.archive), "target": 0.15}

    def ps(self):
        """`ps` without containers, which is the fixed cost of a command."""
        return {**self.time_command("ps"), "target": 0.25}

    def health_cpu(self):
        """CPU time per health check."""
        return {**compare([self.orca, self.docker], health.sample, 3), "target": 0.15}

    def probe_cpu(self):
        """CPU time per HTTP probe, against a command check."""
        return health.compare_probe(self.orca)

    def engine_api(self):
        """The Docker CLI and plain HTTP against each engine's Engine API."""
        return engine_api.measure(self.orca, self.docker)

    def up_down(self):
        """`compose up -d` and `compose down -v` of ten services."""
        return project.measure([self.orca, self.docker], self.sandbox.dir)

    def parallel_50(self):
        """Time until 50 concurrent `run -d` commands have started their containers, and the memory of one shim."""

        def sample(engine):
            wall = engine.run_concurrently(CONTAINERS)
            memory = statistics.median(map(pss_bytes, engine.shims()))
            engine.remove_all()
            return {"s": wall / 1000, "shim_mib": memory / MIB}

        return {**compare(self.with_podman, sample, 3), "target_shim": 1}

    def pods(self):
        """Starting and removing pods at the CRI socket, and the memory that 20 need, against containerd."""
        return pods.measure(self.archive, self.orca_binary)

    def compose_load(self):
        """Time to load a project of 1,000 services, compared with only parsing its YAML."""
        return run_json([bench_binary(self.orca_binary, "compose_load")])

    def plan(self):
        """`orca plan` of a Compose file with 500 services."""
        return plan.measure(self.orca, self.sandbox.dir)

    def create_cost(self):
        """`run -d` with 10 and with 500 running containers, with and without published ports."""
        return {**scaling.measure(self.orca), "published": scaling.measure(self.orca, "-p", "80")}

    def logs_rate(self):
        """Throughput of `logs` on a 1 GiB json-file log with 100-byte lines."""
        name = self.orca.run("run", "-d", "busybox", "true").strip()
        self.orca.run("wait", name)
        path = Path(json.loads(self.orca.run("inspect", name))[0]["LogPath"])
        fields = {"log": "x" * 99 + "\n", "stream": "stdout", "time": "2026-01-02T15:04:05.123456789Z"}
        block = (json.dumps(fields, separators=(",", ":")) + "\n").encode() * 10000
        with path.open("wb") as file:
            while file.tell() < LOG_BYTES:
                file.write(block)
        costs = [self.orca.timed("logs", name) for _ in range(3)]
        tail = self.orca.timed("logs", "-n", "10", name)
        size = path.stat().st_size
        self.orca.remove_all()
        rates = [size / 1000 / cost.wall_ms for cost in costs]
        return {"mb_per_s": spread(rates), "target": 300, "tail_10_ms": rounded(tail.wall_ms)}

    def exec_rate(self):
        """Throughput of stdin and stdout through `exec`."""
        return {**streams.exec_rate([self.orca, self.docker], self.sandbox.run_dir), "target": 500}

    def watch_cost(self):
        """CPU usage of `stats` and `events` with 200 containers, as a fraction of one core."""
        return {"containers": streams.CONTAINERS, **streams.watch_cost(self.orca), "target": 0.05}

    def port_rate(self):
        """Throughput and connection rate through a published port, compared with Docker's NAT."""
        return {**streams.port_rate([self.orca, self.docker]), "target": 0.95}

    def autoscale(self):
        """The first response from zero replicas, and the requests that fail while a service scales."""
        return autoscaling.measure(self.orca)

    def proxy(self):
        """Request rate of the HTTP proxy against nginx, Traefik and Caddy."""
        return proxy.rates(self.orca, self.sandbox)

    def proxy_cost(self):
        """Memory of the HTTP proxy, and the time to change 1,000 routes."""
        return proxy.cost(self.orca, self.sandbox)


MEASUREMENTS = [
    Suite.binary_bytes,
    Suite.shim_cpu,
    Suite.run_rm,
    Suite.rootless_run_rm,
    Suite.ps,
    Suite.health_cpu,
    Suite.probe_cpu,
    Suite.engine_api,
    Suite.up_down,
    Suite.parallel_50,
    Suite.pods,
    Suite.create_cost,
    Suite.logs_rate,
    Suite.compose_load,
    Suite.plan,
    Suite.exec_rate,
    Suite.watch_cost,
    Suite.port_rate,
    Suite.autoscale,
    Suite.proxy_cost,
    Suite.proxy,
]
