"""The PostgreSQL of ledger.yml, and the standby copy of its volume."""

import contextlib
import datetime
import re
from typing import NamedTuple

from .cluster import LEDGER_SERVICE
from .databases import Postgres
from .node import Command
from .waiting import Violation, eventually, require

# Every transaction of pgbench adds the same amount to each of these tables.
TOTALS = """
SELECT sum(abalance) FROM pgbench_accounts UNION SELECT sum(tbalance) FROM pgbench_tellers
UNION SELECT sum(bbalance) FROM pgbench_branches UNION SELECT coalesce(sum(delta), 0) FROM pgbench_history
"""


class Ledger(Postgres):
    name = "ledger"
    task = f"{LEDGER_SERVICE}.1"
    port = 5433

    def container(self, cluster):
        """Waits for the database's container, and returns its node and ID."""

        def find():
            found = cluster.containers(f"name={self.task}", "health=healthy")
            require(len(found) == 1, f"{len(found)} are healthy")
            return found[0]

        return eventually(f"the container of {self}", find)

    def start(self, cluster, *argv):
        """Starts a command in the database's container."""
        node, container = self.container(cluster)
        return Command(node, "exec", "--env", "PGHOST=127.0.0.1", container, *argv)

    def fill(self, cluster, scale=1):
        self.start(cluster, "pgbench", "--initialize", "--quiet", f"--scale={scale}").check()

    @contextlib.contextmanager
    def load(self, cluster, *flags):
        """Yields a pgbench command, which writes until its container ends."""
        command = self.start(cluster, "pgbench", "--no-vacuum", "--client=2", "--time=3600", *flags)
        try:
            yield command
        finally:
            command.process.kill()
            command.wait()

    def verify(self, cluster):
        """Raises Violation if a table or an index is corrupt, or only a part of a transaction exists."""
        check = self.start(cluster, "pg_amcheck", "--install-missing", "--heapallindexed", "--parent-check", "postgres")
        if check.wait() != 0:
            raise Violation(f"pg_amcheck failed: {check.stdout}{check.stderr}")

        totals = self.start(cluster, "psql", "-Atc", TOTALS).check().split()
        if len(totals) != 1:
            raise Violation(f"the tables of pgbench have different totals: {totals}")


LEDGER = Ledger()


class Standby(NamedTuple):
    source: str
    standby_node: str
    # The stated Unix time of the copy.
    time: float
    bytes: int
    pause_ms: int
    error: str


def unix_time(text):
    """Parses an RFC 3339 time in UTC. Python 3.10 cannot parse nanoseconds."""
    seconds, fraction = re.fullmatch(r"(.{19})(\.\d+)?Z", text).groups("0")
    return datetime.datetime.fromisoformat(f"{seconds}+00:00").timestamp() + float(fraction)


def standby(manager, after=0):
    """Returns the ledger's standby. Raises Failed unless it has a copy from after the Unix time `after`."""
    fields = "Name Node StandbyNode StandbyTime StandbyBytes StandbyPause StandbyError"
    rows = [row for row in manager.table("volume", "ls", "--cluster", fields=fields) if row[0] == LEDGER.name]
    copies = [row for row in rows if row[3] and unix_time(row[3]) > after]
    require(copies, f"there is no new copy: {rows}")

    _, source, standby_node, at, size, pause, error = copies[0]
    return Standby(source, standby_node, unix_time(at), int(size), int(pause.removesuffix("ms")), error)


def wait_for_standby(manager, after):
    return eventually("a standby copy", lambda: standby(manager, after))
