//! Tasks of nodes that are down: they are given up, so that others take their place. Mostly at once; not while they may still run and
//! must not run twice, nor when so many nodes are gone that it is rather the network, nor while only a daemon stands still.

use std::cell::LazyCell;
use std::collections::BTreeMap;
use std::fmt;
use std::time::Duration;

use model::{Node, NodeState, Task, TaskId, TaskState};

use crate::liveness::{Liveness, lapse};
use crate::state::{Command, State};

/// When most nodes are gone at once, their tasks wait for them so many times as long as a node may be silent.
const PATIENCE: u32 = 6;
/// How long containers that run are left to a daemon that stands still.
const STANDSTILL: Duration = Duration::from_secs(60);

/// What becomes of tasks on nodes that are down.
#[derive(Debug, Default, PartialEq)]
pub struct Lost {
    /// Those that are given up now.
    pub commands: Vec<Command>,
    /// Those that are given up later, unless their nodes come back.
    pub waiting: BTreeMap<TaskId, Wait>,
}

/// Why a task is not given up yet.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Wait {
    /// For how long.
    pub left: Duration,
    /// Why.
    pub reason: Reason,
}

/// A reason to wait.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Reason {
    /// It must not run twice, and may do so until its node has lost its lease.
    Leased,
    /// Its machine answers, so it is likely to run on: the daemon is stopped, or waits for its disk or its memory.
    Standstill,
    /// Most nodes are gone at once.
    Many {
        /// So many.
        lost: usize,
        /// Of so many.
        of: usize,
    },
}

impl fmt::Display for Wait {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.reason {
            Reason::Leased => write!(f, "what must not run twice may still run there")?,
            Reason::Standstill => write!(f, "the daemon stands still while its machine answers, which may pass")?,
            Reason::Many { lost, of } => write!(f, "{lost} of {of} nodes were lost at once, which may pass")?,
        }
        write!(f, "; given up in {} s unless the node is heard", self.left.as_secs() + 1)
    }
}

/// Gives up what no longer can be told to end. With no other node there is nobody to take over: the containers may well run. `now` is of
/// the clock of `liveness`.
pub fn give_up(state: &State, liveness: &Liveness, now: Duration) -> Lost {
    let mut lost = Lost::default();
    if !state.nodes.values().any(|node| node.state == NodeState::Ready) {
        return lost;
    }
    // While a node is down this follows every change, and mostly that node has no task left.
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

/// Whether most nodes have just been lost. Nodes that vanish together are noticed one after the other: who has missed a heartbeat counts.
fn many(state: &State, liveness: &Liveness, now: Duration) -> Option<Reason> {
    let (mut lost, mut of) = (0, 0);
    for node in state.nodes.values().filter(|node| node.state != NodeState::Unknown) {
        let silence = liveness.silence(node.id, now);
        let has_tasks = || state.tasks_on(node.id).any(|task| may_be_given_up(state, node, task));
        // A new leader has not waited yet for those that are down.
        let is_lost = node.state == NodeState::Down || silence > liveness.patience() / 2;
        // What went long ago has been given up.
        if node.state == NodeState::Ready || silence < PATIENCE * liveness.patience() && has_tasks() {
            of += 1;
            lost += usize::from(is_lost);
        }
    }
    (lost > 1 && 2 * lost > of).then_some(Reason::Many { lost, of })
}

/// Whether a task does what it is to do without its daemon: one with a lease is ended by its shim.
fn needs_no_daemon(task: &Task) -> bool {
    task.status.state == TaskState::Running && task.desired == TaskState::Running && task.fence.is_none()
}

/// Whether it makes a difference to any task of this node that its daemon only stands still.
pub fn minds_a_standstill(state: &State, node: &Node) -> bool {
    state.tasks_on(node.id).any(|task| needs_no_daemon(task) && may_be_given_up(state, node, task))
}

/// A task that is pinned to the node waits for it, unless it is to end anyway.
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

    /// `web` runs on the first of so many nodes, which is down.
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
        // What is to end waits for nobody.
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

    /// One replica on each of five nodes, and what this leader has heard: of the first `lost` nothing since the beginning, of the others
    /// just now.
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
        // The first one's deadline comes before the others'.
        world.take([Command::SetNodeState { node: node(1), state: NodeState::Down }]);
        (world, liveness)
    }

    #[test]
    fn when_most_nodes_vanish_at_once_their_tasks_wait_a_while() {
        let seconds = Duration::from_secs;
        let (world, liveness) = vanished(2, seconds(5));
        assert_eq!(give_up(&world.state, &liveness, seconds(5)).commands.len(), 1, "two of five are not most of them");
        let (world, liveness) = vanished(3, seconds(5));
        let lost = give_up(&world.state, &liveness, seconds(5));
        assert_eq!(lost.commands, []);
        let wait = lost.waiting.into_values().next().unwrap();
        assert_eq!(wait, Wait { left: seconds(25), reason: Reason::Many { lost: 3, of: 5 } });
        let words = "3 of 5 nodes were lost at once, which may pass; given up in 26 s unless the node is heard";
        assert_eq!(wait.to_string(), words);
        assert_eq!(give_up(&world.state, &liveness, seconds(30)).commands.len(), 1, "it does not wait for ever");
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
        // The node is heard while that is on its way into the log: the task is the node's again.
        let orphan = after(10_080).commands;
        world.take([Command::SetNodeState { node: at, state: NodeState::Ready }]);
        world.take(orphan);
        assert_eq!(world.task("web").status.state, TaskState::Running);
    }
}
