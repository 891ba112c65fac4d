"""Dumps a PostgreSQL database on a nearly full disk, with Orca and with `pg_dump | restic backup --stdin`."""

import json
import os
import shlex
import shutil
from pathlib import Path
from typing import Any

from . import hosts
from .backups import Memory
from .measure import Failed, compare, rounded, timed

MEGABYTES = int(os.environ.get("DUMP_MB", "5000"))
# Has room for the write-ahead log and the images.
DISK_SIZE = f"{MEGABYTES * 3 // 2 + 2500}M"
FULL_SHARE = 0.8
TARGET, VOLUME, CONTAINER = "local", "bench_data", "bench-db-1"
BINARIES = "/usr/lib/postgresql/15/bin"
DUMP = ["pg_dump", "-h", "127.0.0.1", "-U", "postgres", "--format=custom", "--compress=0", "postgres"]
SERVER = "initdb --no-sync --auth=trust && exec postgres -c fsync=off"
# Each row takes about 1 kB. Half of it is random digits, and the rest compresses well.
FILL = """
    INSERT INTO orders
    SELECT n, (SELECT string_agg(md5(n || '.' || i), '') FROM generate_series(1, 15) i) || repeat(md5(n::text), 15)
    FROM generate_series({first}, {last}) n
"""
ROWS_PER_STATEMENT = 100_000


def compose_file(settings: dict[str, object] | None) -> str:
    service = {
        "image": "postgres",
        "user": "postgres",
        "environment": {"PATH": f"{BINARIES}:/bin", "PGDATA": "/var/lib/postgresql/data/db"},
        "command": ["sh", "-c", SERVER],
        "volumes": ["data:/var/lib/postgresql/data"],
    }
    volume = {"x-orca-backup": {"target": TARGET, "restore": ["false"], **settings}} if settings else {}
    return json.dumps({"name": "bench", "services": {"db": service}, "volumes": {"data": volume}})


class Rounds:
    """Each round starts with an empty repository, which is not on the database's disk."""

    def __init__(self, node: Any, archive: Path) -> None:
        self.node = node
        self.scratch: Path = node.disk.parent / "repositories"
        self.dump_size = ""

        node.orca("import", archive, "postgres")
        self._up(None)
        self._fill_database()
        self.disk_used = self._fill_disk()
        self.memory = Memory(node)

    def _up(self, settings: dict[str, object] | None) -> None:
        file = self.node.disk.parent / "compose.json"
        file.write_text(compose_file(settings))
        self.node.orca("compose", "--file", file, "up", "--detach")

    def _sql(self, statement: str) -> str:
        return str(self.node.orca("exec", CONTAINER, "psql", "-h", "127.0.0.1", "-Atc", statement))

    def _fill_database(self) -> None:
        hosts.retry(self._check_ready)
        self._sql("CREATE TABLE orders (n int, payload text) WITH (autovacuum_enabled = off)")

        rows = MEGABYTES * 1000
        for first in range(0, rows, ROWS_PER_STATEMENT):
            self._sql(FILL.format(first=first + 1, last=min(first + ROWS_PER_STATEMENT, rows)))

        # Otherwise the first dump would have to rewrite every page.
        for statement in ("VACUUM (FREEZE, ANALYZE)", "CHECKPOINT"):
            self._seconds(self.node.program, "exec", CONTAINER, "psql", "-h", "127.0.0.1", "-c", statement)

    def _check_ready(self) -> None:
        self._seconds(self.node.program, "exec", CONTAINER, "pg_isready", "-h", "127.0.0.1")

    def _check_scheduled(self) -> None:
        if "scheduled" not in self.node.orca("backup", "ls", "--format", "{{.Kind}}", VOLUME):
            raise Failed("the schedule has made no dump")

    def _fill_disk(self) -> float:
        disk = self.node.path(self.node.disk)
        usage = shutil.disk_usage(disk)
        missing = int((usage.used + usage.free) * FULL_SHARE) - usage.used
        with (disk / "ballast").open("wb") as ballast:
            os.posix_fallocate(ballast.fileno(), 0, max(missing, 1))

        usage = shutil.disk_usage(disk)
        return usage.used / (usage.used + usage.free)

    def _seconds(self, *argv: object) -> float:
        environment = {"PATH": os.environ["PATH"], "RESTIC_PASSWORD": "bench"}
        return float(timed(self.node.command(*argv), environment).wall_ms) / 1000

    def _synced_seconds(self, *argv: object) -> float:
        sync = ["sync", "--file-system", self.scratch]
        self._seconds(*sync)
        return self._seconds(*argv) + self._seconds(*sync)

    def orca(self) -> float:
        node = self.node
        node.orca("backup", "target", "create", TARGET, self.scratch)
        self._seconds(node.program, "backup", "create", "--cluster")

        # A tiny dump takes the place of the first scheduled one, which would overlap with the measurement.
        self._up({"schedule": "* * * * * *", "dump": ["echo", "tiny"]})
        self._seconds(node.program, "backup", "create", VOLUME)
        hosts.retry(self._check_scheduled)
        self._up({"schedule": "@yearly", "dump": DUMP})
        self._seconds(node.program, "backup", "verify", VOLUME)

        with self.memory.watch("backup"):
            seconds = self._synced_seconds(node.program, "backup", "create", VOLUME)
        self._up(None)

        self.dump_size = node.orca("backup", "ls", "--format", "{{.Size}}", VOLUME).split()[0]
        node.orca("backup", "target", "rm", "--force", TARGET)
        return seconds

    def restic(self) -> float:
        restic = ["restic", "--quiet", "--no-cache", "--repo", str(self.scratch / "repository")]
        self._seconds(*restic, "init")

        # pg_dump writes straight into the pipe, so that this side pays nothing for Orca.
        pid = self.node.orca("inspect", "--format", "{{.State.Pid}}", CONTAINER).strip()
        dump = ["nsenter", "--target", pid, "--net", f"{BINARIES}/pg_dump", *DUMP[1:]]
        pipeline = f"{shlex.join(dump)} | {shlex.join([*restic, 'backup', '--stdin'])}"
        return self._synced_seconds("bash", "-o", "pipefail", "-c", pipeline)

    def sample(self, side: str) -> dict[str, float]:
        self.node.path(self.scratch).mkdir()
        seconds = self.orca() if side == "orca" else self.restic()
        shutil.rmtree(self.node.path(self.scratch))
        return {"seconds": seconds}


def measure(node: Any, archive: Path) -> dict[str, object]:
    """Returns the result's fields."""
    rounds = Rounds(node, archive)
    times = compare(["restic", "orca"], rounds.sample, rounds=3)
    return {
        "mb": MEGABYTES,
        "dump_size": rounds.dump_size,
        "disk_used": rounded(rounds.disk_used),
        **times,
        "peak_mib": rounds.memory.peak_mib["backup"],
        "target_time_ratio": 1,
        "target_mib": 256,
    }
