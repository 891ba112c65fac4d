"""Migrates an idle PostgreSQL database from dockerd to Orca, while a client measures the downtime."""

import concurrent.futures
import contextlib
import os
import socket
import struct
import threading

from . import engines, hosts, peers
from .measure import Failed, round_count, spread, timed
from .volumes import MEGABYTES, PROBE_TIMEOUT, longest_gap

ROUNDS = 3
PORT = 5432
SERVER = """
    test -e $PGDATA || { initdb --no-sync && echo 'host all all all trust' >>$PGDATA/pg_hba.conf; }
    exec postgres -h '*'
"""
# Each row takes about 1 kB. The volume also has the write-ahead log.
FILL = f"CREATE TABLE orders AS SELECT n, repeat(md5(n::text), 30) FROM generate_series(1, {MEGABYTES * 1000}) n"


class Neighbour(engines.Docker):
    """A dockerd in the network namespace of an Orca node."""

    name = "docker-old"

    def __init__(self, orca, archive):
        self.orca = orca
        super().__init__(orca.sandbox, archive)

    def start(self):
        super().start(hosts.enter(self.orca.daemon.pid, ["unshare", "--uts", "--mount", "--propagation", "private"]))

    def daemon_argv(self):
        return [*super().daemon_argv(), "--bip=172.30.0.1/16"]


def accepts_session(_node):
    """Returns whether PostgreSQL answers a startup message with an authentication message."""
    parameters = b"user\0postgres\0\0"
    with contextlib.suppress(OSError), socket.create_connection(("127.0.0.1", PORT), PROBE_TIMEOUT) as connection:
        connection.sendall(struct.pack("!IHH", 8 + len(parameters), 3, 0) + parameters)
        return connection.recv(1) == b"R"
    return False


def sql(engine, statement):
    return engine.run("exec", "db", "psql", "-h", "127.0.0.1", "-Atc", statement).strip()


def start_database(docker):
    archive = peers.CACHE / "images/postgres.tar"
    if not archive.exists():
        timed([peers.ROOT / "tools/scripts/rootfs", archive.parent, "postgres"])
    docker.run("import", "-c", "ENV PATH=/usr/lib/postgresql/15/bin:/bin PGDATA=/var/lib/postgresql/data/db", archive, "postgres")

    flags = ["--user=postgres", "--stop-signal=SIGINT", "--restart=always", f"--publish={PORT}:{PORT}"]
    docker.run("run", "-d", "--name=db", *flags, "--volume=db:/var/lib/postgresql/data", "postgres", "sh", "-c", SERVER)
    hosts.retry(lambda: sql(docker, "SELECT 1"))
    # Otherwise the server would still be doing this work in the background.
    for statement in (FILL, "VACUUM (FREEZE, ANALYZE)", "CHECKPOINT"):
        sql(docker, statement)


def migrate(orca, docker):
    """Returns the duration of a migration and the downtime, in seconds. Then switches back."""
    command = ["migrate", "docker", "--yes", "--no-settings", "--from", docker.dir / "docker.sock"]
    os.sync()
    done = threading.Event()
    with concurrent.futures.ThreadPoolExecutor(1) as thread:
        downtime = thread.submit(longest_gap, orca, done, accepts_session)
        try:
            cost = timed([*orca.client, *command], orca.environment)
        finally:
            done.set()

    if sql(orca, "SELECT count(*) FROM orders") != str(MEGABYTES * 1000):
        raise Failed("the migrated database lacks rows")
    orca.run(*command, "--undo")
    orca.run("volume", "rm", "db")
    hosts.retry(lambda: sql(docker, "SELECT 1"))
    return cost.wall_ms / 1000, downtime.result()


def measure(sandbox, archive, program):
    """Returns the result's fields."""
    orca = engines.Orca(sandbox, archive, program, "orca-new")
    docker = Neighbour(orca, archive)
    start_database(docker)

    total, downtime = zip(*(migrate(orca, docker) for _ in range(round_count(ROUNDS))))
    return {"mb": MEGABYTES, "total_s": spread(total), "downtime_s": spread(downtime), "target_downtime_s": 5}
