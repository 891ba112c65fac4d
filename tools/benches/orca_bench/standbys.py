"""Measures the transfers, pauses and failovers of the standby in the chaos test's ledger.yml."""

import os
import random
import time

from orca_chaos.client import Client
from orca_chaos.ledger import LEDGER, standby, wait_for_standby
from orca_chaos.waiting import eventually, require

from .backups import mountpoint
from .measure import round_count, spread, timeout
from .volumes import MEGABYTES, fill

PAGE = 8192
PGBENCH_SCALE = 10


def next_transfer(manager, previous):
    """Waits for the transfer after `previous`. Polls without backoff, to miss none, and fails if one is abandoned."""
    with timeout(120, "the next transfer"):
        while (copy := standby(manager)).time <= previous.time:
            require(not copy.error, f"a transfer failed: {copy.error}")
            time.sleep(0.5)
    return copy


def overwrite(directory, size):
    """Overwrites `size` bytes in pages that are scattered over all files."""
    pages = [(path, page) for path in directory.iterdir() for page in range(path.stat().st_size // PAGE)]
    for path, page in random.sample(pages, size // PAGE):
        with path.open("r+b") as file:
            os.pwrite(file.fileno(), os.urandom(PAGE), page * PAGE)


def transferred(cluster):
    node = cluster.node_of(LEDGER)
    directory = node.path(mountpoint(node, LEDGER)) / "files"
    size = MEGABYTES * 10**6

    # A pause would not stop this process, so the files are written outside the volume.
    staged = node.path(node.disk / "files")
    staged.mkdir()
    fill(staged)
    staged.rename(directory)
    copy = wait_for_standby(node, after=time.time())

    percents = []
    for _ in range(round_count(3)):
        overwrite(directory, size // 100)
        changed_at = time.time()

        # The changes may be spread over several transfers.
        total = 0
        while copy.time < changed_at:
            copy = next_transfer(node, copy)
            total += copy.bytes
        require(total >= size // 100 - PAGE, f"Orca reports {total} bytes, which is less than the change")
        percents.append(100 * total / size)
    return {"mb": MEGABYTES, "percent": spread(percents)}


def pauses(cluster):
    manager = cluster.managers[0]
    LEDGER.fill(cluster, PGBENCH_SCALE)

    with LEDGER.load(cluster) as load:
        copies = [wait_for_standby(manager, after=time.time() + 1)]
        while len(copies) < round_count(9):
            copies.append(next_transfer(manager, copies[-1]))
        require(load.is_running(), "pgbench has exited")
    return {"scale": PGBENCH_SCALE, "ms": spread([copy.pause_ms for copy in copies])}


def failover_seconds(cluster):
    victim = cluster.node_of(LEDGER)
    others = [node for node in cluster.nodes if node is not victim]
    client = Client(LEDGER, others)
    eventually(f"{LEDGER} to start", client.prepare)
    LEDGER.start(cluster, "psql", "-c", "TRUNCATE writes").check()
    wait_for_standby(others[0], after=time.time())

    lost_at = time.monotonic()
    victim.destroy()
    client.start()
    try:
        eventually("the failover", lambda: client.require_available(lost_at))
    finally:
        client.stopped.set()

    cluster.replace(victim, others[0])
    return client.acknowledged[0] - lost_at


def failovers(cluster):
    return {"s": spread([failover_seconds(cluster) for _ in range(round_count(3))])}
