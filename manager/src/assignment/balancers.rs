//! Delays a task's shutdown until every node's load balancer has stopped routing to it. Pure.
//!
//! A replacement task starts serving in the same state version in which the old task stops serving, and nodes apply a
//! version atomically. A load balancer that has dropped the old task has therefore added the new one.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use model::{Assignments, ContainerPhase, NodeId, NodeState, Service, Task, TaskId, TaskState};

use super::Audience;
use crate::state::{State, answers_everywhere};

/// How long a task's shutdown waits for nodes to acknowledge. A node that misses this timeout is not waited for again
/// until it has caught up.
pub const PATIENCE: Duration = Duration::from_secs(5);
/// Maximum number of unacknowledged messages tracked per node.
const UNACKNOWLEDGED_MAX: usize = 1024;

/// Tracks the state version that each agent has acknowledged, and the task shutdowns that wait for them. It is kept
/// only in the leader's memory, so a new leader collects acknowledgements again.
#[derive(Debug, Clone, Default)]
pub struct Balancers {
    nodes: BTreeMap<NodeId, Progress>,
    ends: BTreeMap<TaskId, End>,
    /// The latest state version for which the affected nodes are known.
    told_of: u64,
    /// The latest state version that affected every node.
    everyone: u64,
}

/// The acknowledgement state of one node.
#[derive(Debug, Clone, Default)]
struct Progress {
    session: u64,
    /// The state version whose endpoints are installed in the node's nftables rules.
    holds: u64,
    /// The latest state version that affected this node.
    concerned: u64,
    /// Unacknowledged messages, as (sequence number, state version).
    sent: VecDeque<(u64, u64)>,
    late: bool,
}

/// A task shutdown that waits for load balancers to drain.
#[derive(Debug, Clone, Copy)]
struct End {
    /// The first state version in which no traffic is routed to the task.
    version: u64,
    /// The time at which to stop waiting for acknowledgements.
    until: Duration,
    /// Whether the shutdown has been released to the task's node.
    told: bool,
}

/// An event in a node's dispatcher session.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Event {
    /// The session has started, so the node's progress is unknown.
    Begun,
    /// An assignments message was sent to the node.
    Sent {
        sequence: u64,
        /// The state version that the message brings the node to.
        version: u64,
    },
    /// The node's assignments are unchanged up to this state version.
    Unchanged { version: u64 },
    /// The node has applied this message to its network configuration.
    Acknowledged { sequence: u64 },
}

impl Balancers {
    /// Records a session event and returns whether the node's applied version advanced. Events from a superseded
    /// session are ignored.
    pub fn step(&mut self, node: NodeId, session: u64, event: Event) -> bool {
        let known = self.nodes.entry(node).or_default();
        let before = known.holds;
        match event {
            Event::Begun => *known = Progress { session, ..Progress::default() },
            _ if known.session != session => {}
            Event::Sent { sequence, version } => {
                // Acknowledgements are cumulative, so dropping the oldest message only delays a slow node's progress.
                if known.sent.len() >= UNACKNOWLEDGED_MAX {
                    known.sent.pop_front();
                }
                known.sent.push_back((sequence, version));
            }
            Event::Unchanged { version } => match known.sent.back_mut() {
                Some((_, leads_to)) => *leads_to = version,
                None => known.holds = version,
            },
            Event::Acknowledged { sequence } => {
                while let Some((_, version)) = known.sent.pop_front_if(|(sent, _)| *sent <= sequence) {
                    known.holds = version;
                }
                known.late &= !known.sent.is_empty();
            }
        }
        known.holds > before
    }

    /// Records which nodes the change to `version` affects. Other nodes need not acknowledge that version.
    pub fn concern(&mut self, audience: &Audience, version: u64) {
        self.told_of = version;
        match audience.nodes() {
            None => self.everyone = version,
            Some(nodes) => nodes.iter().for_each(|node| {
                if let Some(known) = self.nodes.get_mut(node) {
                    known.concerned = version;
                }
            }),
        }
    }

    /// Returns whether `node` has applied every change up to `version` that affects it.
    fn has(&mut self, node: NodeId, version: u64) -> bool {
        let Progress { holds, concerned, .. } = *self.nodes.entry(node).or_default();
        holds >= version || holds > 0 && self.told_of >= version && holds >= concerned.max(self.everyone)
    }

    /// Returns whether the shutdown must wait for a node that may still route to the service's task. Marks nodes that
    /// missed the deadline as late.
    fn is_awaited(&mut self, state: &State, service: &Service, end: End, now: Duration) -> bool {
        let mut awaited = false;
        let is_ready = |node: &NodeId| state.nodes.get(node).is_some_and(|node| node.state == NodeState::Ready);
        for node in led_from(state, service).filter(is_ready) {
            let has = self.has(node, end.version);
            let known = self.nodes.entry(node).or_default();
            if !has && !known.late {
                known.late = end.until <= now;
                awaited |= !known.late;
            }
        }
        awaited
    }

    /// Resets the desired state of stopping tasks to `Running` in a node's assignments while load balancers may still
    /// route to them.
    ///
    /// Returns when to check again if no acknowledgement arrives first, or `None` if no shutdown was delayed.
    pub fn hold_back(&mut self, state: &State, told: &mut Assignments, now: Duration) -> Option<Duration> {
        self.ends.retain(|task, _| state.tasks.contains_key(task));
        let ending = told.tasks.values_mut().filter(|task| task.desired > TaskState::Running && may_be_led_to(task));
        let mut again: Option<Duration> = None;
        for task in ending {
            let Some(service) = state.services.get(&task.service) else { continue };
            let new = End { version: state.version, until: now + PATIENCE, told: false };
            let end = *self.ends.entry(task.id).or_insert(new);
            if !end.told && self.is_awaited(state, service, end, now) {
                Arc::make_mut(task).desired = TaskState::Running;
                again = Some(again.map_or(end.until, |before| before.min(end.until)));
            } else {
                self.ends.insert(task.id, End { told: true, ..end });
            }
        }
        again
    }
}

/// Returns whether the task may be a backend of a load balancer.
fn may_be_led_to(task: &Task) -> bool {
    let runs = |container: &model::ContainerStatus| container.phase == ContainerPhase::Running;
    task.status.state == TaskState::Running && task.status.container.as_ref().is_some_and(runs)
}

/// Returns the nodes that load-balance the service: all nodes if it has an ingress port, otherwise the nodes on its
/// networks.
fn led_from<'a>(state: &'a State, service: &'a Service) -> Box<dyn Iterator<Item = NodeId> + 'a> {
    if answers_everywhere(service) {
        return Box::new(state.nodes.keys().copied());
    }
    let networks = service.spec.network.attachments().iter().filter_map(|on| state.network_of(on));
    Box::new(networks.flat_map(|network| network.leases.keys().copied()))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::assignment::assignments;
    use crate::state::Command;
    use crate::world::{World, node, port, rolling, stack};

    /// Builds a three-node cluster in which `web` has an ingress port and its only task has just been set to shut down.
    fn ending() -> (World, Balancers) {
        let mut world = World::new(3);
        world.up(stack([model::ServiceSpec { ports: vec![port(Some(80))], ..rolling("web", |_| ()) }])).unwrap();
        world.finish();
        let mut balancers = Balancers::default();
        for id in 1..=3 {
            balancers.step(node(id), 1, Event::Begun);
            balancers.step(node(id), 1, Event::Unchanged { version: world.state.version });
        }
        let task = world.task("web");
        world.take([Command::SetDesired { task: task.id, desired: TaskState::Shutdown, seen: task.meta.version }]);
        (world, balancers)
    }

    /// Returns whether the shutdown is released to the task's node at second `now`, and when to check again.
    fn told(world: &World, balancers: &mut Balancers, now: u64) -> (bool, Option<u64>) {
        let task = world.task("web");
        let mut told = assignments(&world.state, task.node.unwrap());
        let again = balancers.hold_back(&world.state, &mut told, Duration::from_secs(now));
        (told.tasks[&task.id].desired == TaskState::Shutdown, again.map(|at| at.as_secs()))
    }

    fn acknowledge(world: &World, balancers: &mut Balancers, id: u128, sequence: u64) {
        balancers.step(node(id), 1, Event::Sent { sequence, version: world.state.version });
        balancers.step(node(id), 1, Event::Acknowledged { sequence });
    }

    #[test]
    fn a_task_ends_when_every_balancer_has_let_it_go() {
        let (world, mut balancers) = ending();
        for id in 1..=3 {
            assert_eq!(told(&world, &mut balancers, 10), (false, Some(15)));
            acknowledge(&world, &mut balancers, id, 1);
        }
        assert_eq!(told(&world, &mut balancers, 10), (true, None));
        balancers.step(node(2), 2, Event::Begun);
        assert_eq!(told(&world, &mut balancers, 10), (true, None), "a released shutdown is not withdrawn");
    }

    #[test]
    fn who_is_not_concerned_is_not_waited_for() {
        let (world, mut balancers) = ending();
        let version = world.state.version;
        acknowledge(&world, &mut balancers, 1, 1);
        balancers.concern(&Audience::default(), version - 1);
        assert!(!told(&world, &mut balancers.clone(), 0).0, "the affected nodes of this version are not known yet");
        let mut own = balancers.clone();
        own.concern(&Audience::default(), version);
        assert!(told(&world, &mut own, 0).0);
        let mut all = balancers.clone();
        let mut alone = world.state.clone();
        alone.cluster = None;
        all.concern(&Audience::between(&alone, &world.state), version);
        assert!(!told(&world, &mut all, 0).0);
        balancers.step(node(2), 2, Event::Begun);
        balancers.concern(&Audience::default(), version);
        assert!(!told(&world, &mut balancers, 0).0, "a new session's progress is unknown");
    }

    #[test]
    fn an_older_message_says_nothing_of_it() {
        let (world, mut balancers) = ending();
        balancers.step(node(1), 1, Event::Sent { sequence: 1, version: world.state.version - 1 });
        balancers.step(node(1), 1, Event::Sent { sequence: 2, version: world.state.version });
        balancers.step(node(1), 1, Event::Acknowledged { sequence: 1 });
        (2..=3).for_each(|id| acknowledge(&world, &mut balancers, id, 1));
        assert!(!told(&world, &mut balancers, 0).0);
        balancers.step(node(1), 7, Event::Acknowledged { sequence: 2 });
        assert!(!told(&world, &mut balancers, 0).0, "an acknowledgement from another session is ignored");
        balancers.step(node(1), 1, Event::Acknowledged { sequence: 2 });
        assert!(told(&world, &mut balancers, 0).0);
    }

    #[test]
    fn who_is_late_is_waited_for_once_and_who_is_down_never() {
        let (mut world, mut balancers) = ending();
        acknowledge(&world, &mut balancers, 1, 1);
        acknowledge(&world, &mut balancers, 2, 1);
        assert_eq!(told(&world, &mut balancers, 0), (false, Some(5)));
        let mut down = world.clone();
        down.take([Command::SetNodeState { node: node(3), state: NodeState::Down }]);
        assert!(told(&down, &mut balancers.clone(), 0).0);
        assert!(told(&world, &mut balancers, 5).0);
        // The next shutdown does not wait for the late node. Once the node catches up, shutdowns wait for it again.
        world.finish();
        let next = world.live("web")[0].clone();
        world.take([Command::SetDesired { task: next.id, desired: TaskState::Shutdown, seen: next.meta.version }]);
        let held = |balancers: &mut Balancers| {
            let mut told = assignments(&world.state, next.node.unwrap());
            balancers.hold_back(&world.state, &mut told, Duration::from_secs(6)).is_some()
        };
        (1..=2).for_each(|id| acknowledge(&world, &mut balancers, id, 2));
        assert!(!held(&mut balancers.clone()));
        balancers.step(node(3), 1, Event::Sent { sequence: 1, version: 1 });
        balancers.step(node(3), 1, Event::Acknowledged { sequence: 1 });
        assert!(held(&mut balancers));
    }

    #[test]
    fn what_nothing_leads_to_ends_at_once() {
        let (world, mut balancers) = ending();
        let mut apart = world.clone();
        for id in 1..=3 {
            apart.take([Command::SetNodeState { node: node(id), state: NodeState::Down }]);
        }
        assert!(told(&apart, &mut balancers.clone(), 0).0);
        let task = world.task("web");
        let mut ended = world.clone();
        ended.end(&task, TaskState::Failed, 1);
        assert!(told(&ended, &mut balancers, 0).0);
    }
}
