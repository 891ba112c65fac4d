"""Drains, moves and snapshots, alone and combined with other faults."""

from .databases import POSTGRES
from .node import Command
from .waiting import TIMEOUT, eventually, require, sleep

SNAPSHOT = "chaos"
# The longest delay before a kill during a move and during a snapshot of PostgreSQL's volume, in seconds.
MOVE_KILL_DELAY, SNAPSHOT_KILL_DELAY = 3, 0.4
# Commands take about this share of that time for a Redis volume, which is much smaller.
REDIS_SHARE = 0.2


def interrupt(trial, command, database, node, max_delay):
    """Kills a node or its daemon while `command` runs, starts it again, and returns the command's exit code."""
    # Squaring favours short delays, which also hit the commands that finish quickly.
    delay = max_delay * (1 if database is POSTGRES else REDIS_SHARE) * trial.random.random() ** 2
    what, kill = trial.random.choice([("daemon kill", node.kill_daemon), ("power loss", node.power_off)])
    sleep(delay)
    trial.note(f"{what} on {node} after {delay:.2f} s" + ("" if command.is_running() else ", after the command ended"))
    kill()
    trial.hold()
    node.start()
    node.wait_for_daemon()
    return command.wait()


class Move:
    """A move of a database's volume to a random other node."""

    def __init__(self, trial, database=None):
        self.trial, self.database = trial, database or trial.pick_database()
        self.source = trial.cluster.node_of(self.database)
        self.target = trial.random.choice([node for node in trial.cluster.nodes if node is not self.source])
        trial.note(f"{self.database} from {self.source} to {self.target}")

    def start(self, manager, *flags):
        return Command(manager, "volume", "move", self.database, "--to", self.target, *flags)

    def require_on(self, expected):
        found = self.trial.cluster.node_of(self.database)
        require(found is expected, f"volume {self.database} is on {found} after the move, instead of {expected}")

    def run_with_kill(self, victim):
        """Requires that the move completes by itself once the cluster has accepted it, or returns to its source."""
        manager = self.trial.pick_manager(other_than=victim)
        self.start(manager, "--detach").check()
        command = self.start(manager)
        if interrupt(self.trial, command, self.database, victim, MOVE_KILL_DELAY) != 0:
            self.trial.note(f"the command failed: {command.stderr.strip()}")
        self.trial.end_fault()
        if "the target was lost after the verification" in command.stderr:
            self.trial.check()
            self.require_on(self.source)
            return
        eventually("the move to complete", lambda: self.require_on(self.target))
        self.start(manager).check()


def move(trial):
    plan = Move(trial)
    plan.start(trial.pick_manager()).check()
    plan.require_on(plan.target)


def move_kill_source(trial):
    plan = Move(trial)
    plan.run_with_kill(plan.source)


def move_kill_target(trial):
    plan = Move(trial)
    plan.run_with_kill(plan.target)


def move_kill_leader(trial):
    Move(trial).run_with_kill(trial.cluster.leader())


def move_to_full_disk(trial):
    # A Redis volume could fit into the few blocks that the daemon frees.
    plan = Move(trial, POSTGRES)
    with plan.target.full_disk():
        command = plan.start(trial.pick_manager(other_than=plan.target))
        code = command.wait()
    # The move succeeds if garbage collection frees enough space.
    trial.note(command.stderr.strip().rpartition("\n")[2] if code else "the target freed enough space")
    trial.end_fault()
    plan.require_on(plan.source if code else plan.target)


def drain(trial):
    node, manager = trial.cluster.node_of(trial.pick_database()), trial.pick_manager()
    trial.note(node.name)
    manager.orca("node", "drain", node, "--move-volumes", "--timeout", f"{TIMEOUT - 10}s")
    trial.end_fault()
    require(not node.orca("ps", "-q").strip(), f"{node} still runs containers after the drain")
    manager.orca("node", "update", "--availability", "active", node)


def snapshot(trial, with_kills=False):
    database = trial.pick_database()
    client, node = trial.clients[database], trial.cluster.node_of(database)
    manager = trial.pick_manager(other_than=node if with_kills else None)
    trial.note(f"{database} on {node}")

    def start(action, name=SNAPSHOT):
        return Command(manager, "volume", "snapshot", action, database, name)

    def snapshots():
        return [name for [name] in manager.table("volume", "snapshot", "ls", database, fields="Name")]

    kept = client.expected()
    if with_kills:
        code = interrupt(trial, start("create"), database, node, SNAPSHOT_KILL_DELAY)
        trial.check()
        # An interrupted snapshot is either absent or complete.
        if code != 0 and SNAPSHOT not in snapshots():
            start("create").check()
    else:
        start("create").check()
    last_sent = client.sent
    sleep(1)
    trial.check()

    # The client pauses, because it could not tell whether a write came before or after the restore.
    with client.lock:
        is_restored = False
        if with_kills:
            with trial.cluster.stopped(database):
                code = interrupt(trial, start("restore"), database, node, SNAPSHOT_KILL_DELAY)
            # An interrupted restore takes effect completely or not at all.
            is_restored = code == 0 or not client.expected() <= client.read()
        if not is_restored:
            with trial.cluster.stopped(database):
                start("restore").check()
        client.roll_back(kept, last_sent)
    trial.end_fault()
    # A restore keeps the replaced files as another snapshot.
    for name in snapshots():
        start("rm", name).check()


def snapshot_kill(trial):
    snapshot(trial, with_kills=True)


FAULTS = [drain, move, move_kill_source, move_kill_target, move_kill_leader, move_to_full_disk, snapshot, snapshot_kill]
