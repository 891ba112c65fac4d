"""The clients whose costs a cell compares."""

import contextlib
import json
import os
import subprocess
import time
from collections.abc import Callable, Iterator
from dataclasses import dataclass, field
from functools import cached_property
from pathlib import Path

from .. import engines, peers
from ..measure import Failed, format_command, kib_field, timed
from ..sandbox import Sandbox, busybox
from .dashboard import Dashboard
from .inputs import Inputs

Argument = str | Path
Sample = dict[str, float]


@dataclass(eq=False)
class Side:
    """A command-line client, and the daemon that works for it."""

    name: str
    program: list[Argument]
    environment: dict[str, str]
    engine: engines.Engine | None = None

    def run(self, *args: Argument) -> str:
        argv = [*self.program, *args]
        done = subprocess.run(argv, check=False, env=self.environment, input="", capture_output=True, text=True)
        if done.returncode != 0:
            raise Failed(f"{format_command(argv)[:200]} exited with {done.returncode}: {done.stderr[-500:]}")
        return done.stdout

    def post(self, path: str, body: object = None) -> None:
        """Sends requests to the Engine API, one for each number of a range such as `[1-30]` in `path`."""
        socket = self.environment["DOCKER_HOST"].removeprefix("unix://")
        curl = ["curl", "--silent", "--show-error", "--fail-with-body", "--unix-socket", socket]
        data = ["--json", json.dumps(body)] if body is not None else ["--request", "POST"]
        subprocess.run([*curl, *data, f"http://engine{path}"], check=True, stdout=subprocess.DEVNULL)

    def sample(self, args: list[Argument]) -> Sample:
        with self.metered() as result:
            cost = timed([*self.program, *args], self.environment)
            result.update(wall_ms=cost.wall_ms, cpu_ms=cost.cpu_ms)
        return result

    @contextlib.contextmanager
    def metered(self) -> Iterator[Sample]:
        """Adds the daemon's share to the `wall_ms` and `cpu_ms` that the block measures."""
        result: Sample = {}
        if self.engine is None or self.engine.daemon is None:
            yield result
            result.update(daemon_ms=0, daemon_mib=0)
            return

        process = Path(f"/proc/{self.engine.daemon.pid}")
        # Resets the peak to the current RSS (proc_pid_clear_refs(5)).
        (process / "clear_refs").write_text("5")
        before = self.engine.meter.milliseconds()
        yield result

        time.sleep(engines.SETTLE_SECONDS)
        result["daemon_ms"] = self.engine.meter.milliseconds() - before
        result["cpu_ms"] += result["daemon_ms"]
        result["daemon_mib"] = kib_field(process / "status", "VmHWM") / 1024


def do_nothing(_: Side) -> None:
    pass


@dataclass
class Cell:
    """One operation. `before` and `after` surround each sample, and are not timed."""

    label: str
    args: list[Argument] | Callable[[Side], list[Argument]]
    before: Callable[[Side], object] = do_nothing
    after: Callable[[Side], object] = do_nothing
    # The dashboard's view that shows the same.
    view: dict[str, str] | None = None
    # By default: Orca's CLI, Docker's CLI on Orca, and Docker's CLI on dockerd.
    sides: list[Side] = field(default_factory=list)


class Lab:
    """Starts each daemon on first use."""

    def __init__(self, sandbox: Sandbox, program: Path, seed: int) -> None:
        self.sandbox = sandbox
        self.program = program
        self.inputs = Inputs(sandbox.dir, seed)
        self.archive = engines.archive(sandbox, busybox(sandbox.dir / "busybox"))

    @cached_property
    def orca(self) -> Side:
        engine = engines.Orca(self.sandbox, self.archive, self.program)
        environment = engine.environment | {"DOCKER_HOST": engine.environment["ORCA_HOST"]}
        return Side("orca", [self.program], environment, engine)

    @cached_property
    def api(self) -> Side:
        environment = self.docker.environment | {"DOCKER_HOST": self.orca.environment["DOCKER_HOST"]}
        return Side("api", self.docker.program, environment, self.orca.engine)

    @cached_property
    def docker(self) -> Side:
        engine = engines.Docker(self.sandbox, self.archive)
        return Side("docker", [peers.DOCKER / "bin/docker"], engine.environment, engine)

    @cached_property
    def restic(self) -> Side:
        environment = {
            "PATH": os.environ["PATH"],
            "RESTIC_PASSWORD": "bench",
            "RESTIC_REPOSITORY": str(self.sandbox.dir / "restic/repository"),
            "RESTIC_CACHE_DIR": str(self.sandbox.dir / "restic/cache"),
        }
        return Side("restic", ["restic", "--quiet"], environment)

    @cached_property
    def dashboard(self) -> Dashboard:
        assert self.orca.engine
        return Dashboard(self.orca.engine)

    @property
    def daemons(self) -> list[Side]:
        """One client of each daemon."""
        return [self.orca, self.docker]

    def sample_view(self, view: dict[str, str]) -> Sample:
        dashboard = self.dashboard
        with self.orca.metered() as result:
            result.update(wall_ms=dashboard.load(view), cpu_ms=0)
        return result
