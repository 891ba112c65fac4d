"""Deliberate damage that the checks must detect."""

from .databases import DATABASES, POSTGRES
from .waiting import sleep


def no_fsync(trial):
    shard = DATABASES[1]
    node = trial.cluster.node_of(shard)
    trial.note(f"{shard} stops syncing, and {node} loses power")
    with shard.connect(node) as connection:
        connection.query("CONFIG SET appendfsync no")
    sleep(2)
    node.power_off()
    node.start()


def empty_volume(trial):
    node = trial.cluster.node_of(POSTGRES)
    trial.note(f"deleting the files of {POSTGRES} on {node}")
    with trial.cluster.stopped(POSTGRES):
        node.orca("run", "--rm", "--volume", f"{POSTGRES}:/data", "redis", "sh", "-c", "rm -r /data/*")


def no_recovery(trial):
    node = trial.cluster.node_of(POSTGRES)
    trial.note(f"{node} stays off")
    node.power_off()


FAULTS = [no_fsync, empty_volume, no_recovery]
