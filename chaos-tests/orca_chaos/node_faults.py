"""The maintenance of nodes, and outages that outlast Orca's timeouts."""

import os
import signal
import subprocess

from .cluster import WEB
from .databases import POSTGRES
from .machine import children
from .node import Command, Node
from .outcomes import require_explanation
from .release_faults import healthy_web_containers
from .trial import Trial
from .waiting import TIMEOUT, eventually, require, sleep

# The durations of a long outage, in seconds.
LONG_OUTAGES = [30, 75]


def require_daemon_exit(node: Node) -> None:
    daemon = node.daemon
    assert daemon
    eventually(f"the daemon of {node} to exit", lambda: require(daemon.poll() is not None, "it is running"))
    require(daemon.returncode == 0, f"the daemon of {node} exited with {daemon.returncode}")


def shut_down(node: Node) -> None:
    """Stops a machine as its init system would."""
    Command(node, "system", "stop").wait()
    require_daemon_exit(node)
    node.switch.run("sync", "--file-system", node.path(node.disk))
    node.power_off()


def wait_until_reported_down(trial: Trial, node: Node) -> None:
    manager = trial.pick_manager(other_than=node)
    eventually(f"{node} to be reported", lambda: require_explanation(manager, node.name, "is down|stop"))


def reboot(trial: Trial, node: Node | None = None) -> None:
    node = node or trial.pick_node()
    trial.note(node.name)
    shut_down(node)
    trial.hold()
    wait_until_reported_down(trial, node)
    node.start()


def reboot_database(trial: Trial) -> None:
    reboot(trial, trial.cluster.node_of(POSTGRES))


def reboot_all(trial: Trial) -> None:
    trial.note("all nodes")
    nodes = trial.cluster.nodes
    for node in trial.random.sample(nodes, len(nodes)):
        shut_down(node)

    trial.hold()
    for node in trial.random.sample(nodes, len(nodes)):
        node.start()


def restart_daemon(trial: Trial) -> None:
    node = trial.pick_node()
    trial.note(node.name)
    for pid in children(node.daemon.pid):
        os.kill(pid, signal.SIGTERM)

    require_daemon_exit(node)
    node.start()


def kill_web(trial: Trial) -> None:
    node, container = trial.random.choice(healthy_web_containers(trial))
    trial.note(f"{container} of {WEB} on {node}")
    pid = int(node.orca("inspect", "--format", "{{.State.Pid}}", container))
    require(pid > 0, f"{container} is not running")
    subprocess.run(node.command("sh", "-c", f"kill -KILL {pid}"), check=True)


def long_power_loss(trial: Trial) -> None:
    node = trial.pick_node()
    seconds = trial.random.choice(LONG_OUTAGES)
    trial.note(f"{node} for {seconds} s")
    node.power_off()
    sleep(seconds)
    wait_until_reported_down(trial, node)
    node.start()


def long_partition(trial: Trial) -> None:
    node = trial.pick_node()
    seconds = trial.random.choice(LONG_OUTAGES)
    trial.note(f"{node} for {seconds} s")
    with trial.cluster.partition({node}, one_way=False):
        sleep(seconds)


def retire_node(trial: Trial) -> None:
    """Takes out a node that still runs, one command at a time. Its machine then joins with an empty disk."""
    node = trial.pick_node()
    manager = trial.pick_manager(other_than=node)
    trial.note(node.name)

    manager.orca("node", "drain", node, "--move-volumes", "--timeout", f"{TIMEOUT - 10}s")
    if node in trial.cluster.managers:
        manager.orca("node", "demote", node)
    eventually(f"{node} to leave", lambda: node.orca("swarm", "leave"))
    eventually(f"the removal of {node}", lambda: manager.orca("node", "rm", node))

    node.destroy()
    trial.cluster.add(node, manager)


FAULTS = [reboot, reboot_database, reboot_all, restart_daemon, kill_web, long_power_loss, long_partition, retire_node]
