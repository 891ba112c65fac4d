"""The permanent loss of a node whose database has a standby copy."""

import contextlib
import time

from orca_bench.measure import Failed

from .client import Client
from .cluster import LEDGER_STACK
from .databases import DATABASES
from .ledger import LEDGER, standby, wait_for_standby
from .volume_faults import Move
from .waiting import TIMEOUT, eventually, require, sleep

# The standby interval of ledger.yml, in seconds.
INTERVAL = 5


def destroy_node(trial):
    cluster = trial.cluster
    cluster.deploy("ledger.yml", LEDGER_STACK)
    victim = pick_victim(trial)
    manager = trial.pick_manager(other_than=victim)

    client = Client(LEDGER, [node for node in cluster.nodes if node is not victim])
    eventually(f"{LEDGER} to start", client.prepare)
    LEDGER.fill(cluster)
    client.start()
    try:
        fail_over(trial, client, victim, manager)
    finally:
        client.stopped.set()

    cluster.replace(victim, manager)
    remove_ledger(cluster, manager)


def pick_victim(trial):
    """Returns a node that has the ledger, and no database without a standby."""
    cluster = trial.cluster
    source = cluster.node_of(LEDGER)
    victim = trial.random.choice([source, cluster.leader()])
    if victim is not source:
        trial.pick_manager().orca("volume", "move", LEDGER, "--to", victim)

    for database in DATABASES:
        if cluster.node_of(database) is victim:
            Move(trial, database).start(trial.pick_manager()).check()
    return victim


def fail_over(trial, client, victim, manager):
    with LEDGER.load(trial.cluster, "--rate=100") as load:
        eventually("the first write", lambda: client.require_available(0))
        copy = wait_for_standby(manager, after=time.time() + 1)
        # The node may be lost at any step of the next transfer.
        sleep(trial.random.uniform(0, INTERVAL))
        require(load.is_running(), "pgbench has exited")
        trial.note(f"{victim}, with a standby on {copy.standby_node}")
        victim.destroy()

    lost_at = time.time()
    stated = wait_for_promotion(trial.cluster, manager, copy)
    promoted = time.monotonic()
    eventually("the promoted copy to accept writes", lambda: client.require_available(promoted))
    trial.note(f"writable after {time.time() - lost_at:.1f} s, on a copy that was {lost_at - stated:.1f} s old")

    # The client may have recorded the old node's last acknowledgement late.
    client.accept_loss(stated, lost_at + INTERVAL)
    client.verify()
    LEDGER.verify(trial.cluster)


def wait_for_promotion(cluster, manager, copy):
    """Waits until another node runs the ledger, and returns the last time that Orca stated for the promoted copy."""
    deadline = time.monotonic() + TIMEOUT
    while not cluster.containers(f"name={LEDGER.task}"):
        require(time.monotonic() < deadline, f"there was no failover within {TIMEOUT} s: {copy}")
        with contextlib.suppress(Failed):
            if (latest := standby(manager)).source == copy.source:
                copy = latest
        sleep(1)
    return copy.time


def remove_ledger(cluster, manager):
    node = cluster.node_of(LEDGER)
    manager.orca("stack", "rm", LEDGER_STACK)
    eventually(f"the removal of volume {LEDGER}", lambda: node.orca("volume", "rm", LEDGER))


FAULTS = [destroy_node]
