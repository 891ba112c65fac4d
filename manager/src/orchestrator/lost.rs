//! Orphans the tasks of down nodes, so that they can be replaced. This normally happens immediately, but is delayed in
//! three cases:
//!
//! - A singleton task may still be running.
//! - Most nodes were lost together, which suggests a network failure.
//! - Only the node's daemon is hung.

use std::cell::LazyCell;
use std::collections::BTreeMap;
use std::fmt;
use std::time::Duration;

use model::{Node, NodeState, Task, TaskId, TaskState};

use crate::liveness::{Liveness, lapse};
use crate::state::{Command, State};

/// How long tasks wait when most nodes are lost together, as a multiple of the heartbeat timeout.
const PATIENCE: u32 = 6;
/// How long running containers stay on a node whose daemon is hung.
const STANDSTILL: Duration = Duration::from_secs(60);

/// The decisions for the tasks on down nodes.
#[derive(Debug, Default, PartialEq)]
pub struct Lost {
    /// Commands for the tasks to orphan now.
    pub commands: Vec<Command>,
    /// Tasks that will be orphaned later, unless their nodes come back.
    pub waiting: BTreeMap<TaskId, Wait>,
}

/// A delay before a task is orphaned.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Wait {
    pub left: Duration,
    pub reason: Reason,
}

/// The reason for not orphaning a task yet.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Reason {
    /// The task is a singleton, and may keep running until its node's lease expires.
    Leased,
    /// The machine responds, so the task is probably still running. The daemon is suspended, or blocked on disk or
    /// memory.
    Standstill,
    /// Most nodes were lost at the same time.
    Many {
        /// The number of lost nodes.
        lost: usize,
        /// The number of nodes considered.
        of: usize,
    },
}

impl fmt::Display for Wait {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.reason {
            Reason::Leased => write!(f, "a singleton task may still be running on the node")?,
            Reason::Standstill => {
                write!(f, "the daemon is unresponsive but its machine is reachable, which may be temporary")?
            }
            Reason::Many { lost, of } => {
                write!(f, "{lost} of {of} nodes were lost at the same time, which may be temporary")?
            }
        }
        write!(f, "; rescheduling in {} s unless the node reconnects", self.left.as_secs() + 1)
    }
}

/// Decides which tasks on down nodes to orphan. Does nothing if no node is ready, because nothing could replace the
/// tasks and their containers may still be running. `now` uses the same clock as `liveness`.
pub fn give_up(state: &State, liveness: &Liveness, now: Duration) -> Lost {
    let mut lost = Lost::default();
    if !state.nodes.values().any(|node| node.state == NodeState::Ready) {
        return lost;
    }
    // Compute this lazily. While a node is down, this function runs after every change, and usually that node has no
    // tasks left.
    let many = LazyCell::new(|| many(state, liveness, now));
    for node in state.nodes.values().filter(|node| node.state == NodeState::Down) {
        let silence = liveness.silence(node.id, now);
        let lease = liveness.lease(now.saturating_sub(silence));
        for task in state.tasks_on(node.id).filter(|task| may_be_given_up(state, node, task)) {
            let leased = task.fence.map(|_| lapse(lease, task.spec.container.stop_grace()));
            let reasons = [
                leased.map(|wait| (wait, Reason::Leased)),
                many.map(|many| (PATIENCE * liveness.patience(), many)),
                (liveness.stands_still(node.id) && needs_no_daemon(task)).then_some((STANDSTILL, Reason::Standstill)),
            ];
            let longest =
                reasons.into_iter().flatten().filter(|(wait, _)| *wait > silence).max_by_key(|(wait, _)| *wait);
            match longest {
                Some((wait, reason)) => drop(lost.waiting.insert(task.id, Wait { left: wait - silence, reason })),
                None => lost.commands.push(Command::OrphanTask { task: task.id, seen: task.meta.version }),
            }
        }
    }
    lost
}

/// Detects whether most nodes were just lost. Nodes that fail together are marked down one by one, so a node counts as
/// lost as soon as it misses a heartbeat.
fn many(state: &State, liveness: &Liveness, now: Duration) -> Option<Reason> {
    let (mut lost, mut of) = (0, 0);
    for node in state.nodes.values().filter(|node| node.state != NodeState::Unknown) {
        let silence = liveness.silence(node.id, now);
        let has_tasks = || state.tasks_on(node.id).any(|task| may_be_given_up(state, node, task));
        // Down nodes always count, because a new leader has only just started measuring their silence.
        let is_lost = node.state == NodeState::Down || silence > liveness.patience() / 2;
        // Ignore nodes that went down long ago, whose tasks are already orphaned.
        if node.state == NodeState::Ready || silence < PATIENCE * liveness.patience() && has_tasks() {
            of += 1;
            lost += usize::from(is_lost);
        }
    }
    (lost > 1 && 2 * lost > of).then_some(Reason::Many { lost, of })
}

/// Returns whether the task keeps working without its daemon. A task with a lease does not, because its shim stops it.
fn needs_no_daemon(task: &Task) -> bool {
    task.status.state == TaskState::Running && task.desired == TaskState::Running && task.fence.is_none()
}

/// Returns whether the node has a task whose orphaning would be delayed if the node's daemon were only hung.
pub fn minds_a_standstill(state: &State, node: &Node) -> bool {
    state.tasks_on(node.id).any(|task| needs_no_daemon(task) && may_be_given_up(state, node, task))
}

/// Returns whether the task may be orphaned. A task that is pinned to the node waits for it, unless the task is being
/// shut down anyway.
fn may_be_given_up(state: &State, node: &Node, task: &Task) -> bool {
    let pinned = state.services.get(&task.service).is_some_and(|service| service.spec.placement.node == Some(node.id));
    !task.status.state.is_terminal() && (!pinned || task.desired > TaskState::Running)
}

#[cfg(test)]
mod tests {
    use model::{NodeState, RestartCondition, ServiceSpec};

    use super::*;
    use crate::liveness::{Event, step};
    use crate::world::{World, node, replicas, service, stack};

    /// Builds a cluster of `nodes` nodes in which `web` runs on the first node, and marks that node as down.
    fn down(nodes: u128, pinned: bool) -> World {
        let mut world = World::new(nodes);
        let mut web = service("web");
        web.container.restart.condition = RestartCondition::Always;
        web.placement.node = pinned.then(|| node(1));
        world.up(stack([web])).unwrap();
        world.converge();
        assert_eq!(world.task("web").node, Some(node(1)));
        world.take([Command::SetNodeState { node: node(1), state: NodeState::Down }]);
        world
    }

    #[test]
    fn others_take_over() {
        let mut world = down(2, false);
        world.settle();
        let next = world.task("web");
        assert_eq!((next.node, next.tries), (Some(node(2)), 0));
    }

    #[test]
    fn what_runs_is_left_to_a_daemon_that_stands_still_for_a_while() {
        let (world, mut liveness) = (down(2, false), Liveness::default());
        step(&mut liveness, Event::Heard(node(1)), Duration::ZERO);
        step(&mut liveness, Event::Heard(node(2)), STANDSTILL);
        let given_up = |world: &World, liveness: &Liveness, now| give_up(&world.state, liveness, now).commands.len();
        let soon = STANDSTILL / 2;
        assert_eq!(given_up(&world, &liveness, soon), 1);
        liveness.stand_still([node(1)].into());
        let wait = give_up(&world.state, &liveness, soon).waiting[&world.task("web").id];
        assert_eq!(wait, Wait { left: soon, reason: Reason::Standstill });
        assert_eq!((given_up(&world, &liveness, soon), given_up(&world, &liveness, STANDSTILL)), (0, 1));
        // A task that is shutting down gets no grace period.
        assert!(!needs_no_daemon(&Task { desired: TaskState::Shutdown, ..world.task("web") }));
    }

    #[test]
    fn a_lone_node_and_a_pinned_task_are_waited_for() {
        for (nodes, pinned) in [(1, false), (2, true)] {
            let mut world = down(nodes, pinned);
            let before = world.task("web");
            assert_eq!(minds_a_standstill(&world.state, &world.state.nodes[&node(1)]), !pinned);
            world.settle();
            assert_eq!(world.task("web"), before);
        }
    }

    #[test]
    fn what_is_to_end_does_not_wait_for_a_node_that_is_gone() {
        let mut world = down(2, true);
        world.take([Command::RemoveStack { stack: "shop".into(), services: Vec::new() }]);
        world.settle();
        assert!(world.state.services.is_empty() && world.state.tasks.is_empty());
    }

    /// Builds five nodes with one replica each. The first `lost` nodes last sent a heartbeat at time zero, and the
    /// others at `now`.
    fn vanished(lost: u128, now: Duration) -> (World, Liveness) {
        let mut world = World::new(5);
        let mut web = ServiceSpec { mode: replicas(5), ..service("web") };
        web.container.restart.condition = RestartCondition::Always;
        world.up(stack([web])).unwrap();
        world.converge();
        let mut liveness = Liveness::default();
        for id in 1..=5 {
            step(&mut liveness, Event::Heard(node(id)), if id <= lost { Duration::ZERO } else { now });
        }
        // The first node's deadline expires before the others'.
        world.take([Command::SetNodeState { node: node(1), state: NodeState::Down }]);
        (world, liveness)
    }

    #[test]
    fn when_most_nodes_vanish_at_once_their_tasks_wait_a_while() {
        let seconds = Duration::from_secs;
        let (world, liveness) = vanished(2, seconds(5));
        assert_eq!(give_up(&world.state, &liveness, seconds(5)).commands.len(), 1, "two of five is not a majority");
        let (world, liveness) = vanished(3, seconds(5));
        let lost = give_up(&world.state, &liveness, seconds(5));
        assert_eq!(lost.commands, []);
        let wait = lost.waiting.into_values().next().unwrap();
        assert_eq!(wait, Wait { left: seconds(25), reason: Reason::Many { lost: 3, of: 5 } });
        let words = "3 of 5 nodes were lost at the same time, which may be temporary; rescheduling in 26 s unless the node reconnects";
        assert_eq!(wait.to_string(), words);
        assert_eq!(give_up(&world.state, &liveness, seconds(30)).commands.len(), 1, "the delay is bounded");
    }

    #[test]
    fn a_new_leader_waits_anew_for_what_the_one_before_waited_for() {
        let (mut world, _) = vanished(3, Duration::from_secs(5));
        world.take([2, 3].map(|id| Command::SetNodeState { node: node(id), state: NodeState::Down }));
        let lost = give_up(&world.state, &Liveness::default(), Duration::ZERO);
        assert_eq!((lost.commands.len(), lost.waiting.len()), (0, 3));
    }

    #[test]
    fn what_must_not_run_twice_is_given_up_when_its_lease_has_ended() {
        let mut world = World::new(2);
        let mut web = crate::world::rolling("web", |_| ());
        (web.singleton, web.container.stop_grace_period) = (true, Some(Duration::from_secs(3)));
        world.up(stack([web])).unwrap();
        world.finish();
        let task = world.task("web");
        let at = task.node.unwrap();
        assert!(task.fence.is_some());
        world.take([Command::SetNodeState { node: at, state: NodeState::Down }]);
        let mut liveness = Liveness::default();
        step(&mut liveness, Event::Heard(at), Duration::ZERO);
        let after = |millis| give_up(&world.state, &liveness, Duration::from_millis(millis));
        assert_eq!((after(10_079).commands.len(), after(10_080).commands.len()), (0, 1));
        assert_eq!(after(5_000).waiting[&task.id].reason, Reason::Leased);
        // The node reconnects while the orphan command is being proposed, so it keeps the task.
        let orphan = after(10_080).commands;
        world.take([Command::SetNodeState { node: at, state: NodeState::Ready }]);
        world.take(orphan);
        assert_eq!(world.task("web").status.state, TaskState::Running);
    }
}
