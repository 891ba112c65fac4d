"""Faults of processes, machines and the network. Each function injects a fault and then removes it."""

import subprocess

from .cluster import SERVICES
from .waiting import eventually, require


def kill_container(trial):
    database = trial.pick_database()
    node = trial.cluster.node_of(database)
    trial.note(f"{database} on {node}")

    def kill():
        containers = node.orca("ps", "-q", "--filter", f"name={database.task}").split()
        pid = int(node.orca("inspect", "--format", "{{.State.Pid}}", *containers[:1]))
        # `orca kill` would tell the daemon that the exit is intended.
        killed = pid > 0 and subprocess.run(node.command("sh", "-c", f"kill -KILL {pid}")).returncode == 0
        require(killed, "it is not running")

    eventually(f"the container of {database}", kill)


def kill_daemon(trial):
    node = trial.pick_node()
    trial.note(node.name)
    node.kill_daemon()
    trial.hold()
    node.start()


def power_loss(trial):
    node = trial.pick_node()
    trial.note(node.name)
    node.power_off()
    trial.hold()
    node.start()


def blackout(trial):
    trial.note("all nodes")
    nodes = trial.cluster.nodes
    for node in trial.random.sample(nodes, len(nodes)):
        node.power_off()
    for node in trial.random.sample(nodes, len(nodes)):
        node.start()


def partition(trial):
    first = trial.pick_node()
    minority = {first, trial.random.choice([first, trial.random.choice(trial.cluster.nodes)])}
    one_way = trial.random.random() < 0.25
    trial.note(" and ".join(sorted(map(str, minority))) + (", outgoing packets only" if one_way else ""))
    with trial.cluster.partition(minority, one_way):
        trial.hold()


def full_disk(trial):
    node = trial.pick_node()
    trial.note(node.name)
    with node.full_disk():
        # A database fails only when it needs a new block, so this fault lasts longer.
        trial.hold()
        trial.hold()


def update(trial, manager=None):
    service = trial.random.choice(SERVICES)
    change = trial.random.choice(["--force", f"--env-add=RELEASE={trial.random.randrange(10**6)}"])
    order = trial.random.choice(["start-first", "stop-first"])
    trial.note(f"{service} {change}, {order}")
    (manager or trial.pick_manager()).orca("service", "update", "--quiet", "--update-order", order, change, service)


FAULTS = [kill_container, kill_daemon, power_loss, blackout, partition, full_disk, update]
