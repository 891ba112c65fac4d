//! Delays a task's shutdown until every node's load balancer has stopped routing to it. Pure.
//!
//! A replacement task starts serving in the same state version in which the old task stops serving, and nodes apply a
//! version atomically. A load balancer that has dropped the old task has therefore added the new one.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use model::{Assignments, ContainerPhase, NodeId, NodeState, Service, ServiceId, Task, TaskId, TaskState};

use super::{AffectedNodes, assignment};
use crate::scheduling::timing::Timing;
use crate::state::State;

/// How long a task's shutdown waits for nodes to acknowledge that they no longer route to it. Later shutdowns do not
/// wait for a node that missed this timeout, until that node has caught up.
pub const DRAIN_TIMEOUT: Duration = Duration::from_secs(5);
/// Maximum number of unacknowledged messages tracked per node.
const UNACKNOWLEDGED_MAX: usize = 1024;

/// Tracks the state version that each agent has acknowledged, and the task shutdowns that wait for those
/// acknowledgements. This data is kept only in the leader's memory, so a new leader collects acknowledgements again.
#[derive(Debug, Clone, Default)]
pub struct DrainBarrier {
    nodes: BTreeMap<NodeId, NodeAcks>,
    shutdowns: BTreeMap<TaskId, PendingShutdown>,
    /// The number of shutdowns above which those of deleted tasks are dropped.
    prune_above: usize,
    /// For the shutdowns of one service and version: a node that they wait for, or `None` if all nodes have drained.
    /// The other nodes are not checked again until that node has caught up.
    blockers: BTreeMap<(ServiceId, u64), Option<NodeId>>,
    /// The nodes whose progress a caller waits for.
    awaited: BTreeSet<NodeId>,
    /// The latest state version for which the affected nodes are known.
    diffed_version: u64,
    /// The latest state version that affected every node.
    last_global_change: u64,
}

/// The acknowledgement state of one node.
#[derive(Debug, Clone, Default)]
struct NodeAcks {
    session: u64,
    /// The state version whose endpoints are installed in the node's nftables rules and HTTP proxy.
    applied_version: u64,
    /// The latest state version that affected this node.
    affected_version: u64,
    /// Unacknowledged messages, as (sequence number, state version).
    sent: VecDeque<(u64, u64)>,
    /// Whether the node missed a drain deadline and has not caught up yet. Shutdowns do not wait for such a node.
    missed_deadline: bool,
}

/// A task shutdown that waits for load balancers to drain.
#[derive(Debug, Clone, Copy)]
struct PendingShutdown {
    /// The first state version in which no traffic is routed to the task.
    version: u64,
    /// The time at which to stop waiting for acknowledgements.
    deadline: Duration,
    /// Whether the wait is over, so that the shutdown is sent to the node that runs the task.
    released: bool,
}

/// An event in a node's dispatcher session.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Event {
    /// The session has started, so the node's progress is unknown.
    Started,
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

impl DrainBarrier {
    /// Records a session event and returns whether the node's applied version advanced. Events from a superseded
    /// session are ignored.
    pub fn step(&mut self, node: NodeId, session: u64, event: Event) -> bool {
        let known = self.nodes.entry(node).or_default();
        let before = known.applied_version;
        match event {
            Event::Started => *known = NodeAcks { session, ..NodeAcks::default() },
            _ if known.session != session => {}
            Event::Sent { sequence, version } => {
                // Acknowledgements are cumulative, so dropping the oldest message only delays a slow node's progress.
                if known.sent.len() >= UNACKNOWLEDGED_MAX {
                    known.sent.pop_front();
                }
                known.sent.push_back((sequence, version));
            }
            Event::Unchanged { version } => match known.sent.back_mut() {
                Some((_, last_version)) => *last_version = version,
                None => known.applied_version = version,
            },
            Event::Acknowledged { sequence } => {
                while let Some((_, version)) = known.sent.pop_front_if(|(sent, _)| *sent <= sequence) {
                    known.applied_version = version;
                }
                known.missed_deadline &= !known.sent.is_empty();
            }
        }
        known.applied_version > before
    }

    /// Records which nodes the change to `version` affects. Other nodes need not acknowledge that version.
    pub fn record_affected(&mut self, affected: &AffectedNodes, version: u64) {
        self.diffed_version = version;
        match affected.nodes() {
            None => self.last_global_change = version,
            Some(nodes) => nodes.iter().for_each(|node| {
                if let Some(known) = self.nodes.get_mut(node) {
                    known.affected_version = version;
                }
            }),
        }
    }

    /// Returns whether a caller has waited for `node` since the last call. The progress of other nodes ends no wait.
    pub fn take_awaited(&mut self, node: NodeId) -> bool {
        self.awaited.remove(&node)
    }

    /// Returns whether `node` has applied every change up to `version` that affects it. If not, marks it as awaited.
    pub fn poll_applied(&mut self, node: NodeId, version: u64) -> bool {
        let has_applied = self.has_applied(node, version);
        if !has_applied {
            self.awaited.insert(node);
        }
        has_applied
    }

    fn has_applied(&self, node: NodeId, version: u64) -> bool {
        let Some(&NodeAcks { applied_version, affected_version, .. }) = self.nodes.get(&node) else { return false };
        applied_version >= version
            || applied_version > 0
                && self.diffed_version >= version
                && applied_version >= affected_version.max(self.last_global_change)
    }

    /// Returns whether the shutdown must wait for a node that may still route to the service's task. Marks nodes that
    /// missed the deadline.
    fn must_wait(&mut self, state: &State, service: &Service, end: PendingShutdown, now: Duration) -> bool {
        let key = (service.id, end.version);
        let blocks = |node: &NodeId| self.is_blocking(state, *node, end.version);
        let blocker = match self.blockers.get(&key).copied() {
            Some(None) => None,
            _ if end.deadline <= now => {
                for node in Vec::from_iter(balancing_nodes(state, service).filter(blocks)) {
                    self.nodes.entry(node).or_default().missed_deadline = true;
                }
                None
            }
            Some(Some(node)) if blocks(&node) => Some(node),
            // Sessions are woken in ID order, so the highest ID tends to acknowledge last.
            _ => balancing_nodes(state, service).filter(blocks).max(),
        };

        self.blockers.insert(key, blocker);
        self.awaited.extend(blocker);
        blocker.is_some()
    }

    fn is_blocking(&self, state: &State, node: NodeId, version: u64) -> bool {
        !self.has_applied(node, version)
            && self.nodes.get(&node).is_none_or(|known| !known.missed_deadline)
            && state.nodes.get(&node).is_some_and(|node| node.state == NodeState::Ready)
    }

    /// Drops the shutdowns of deleted tasks whenever the table has doubled, which takes constant time per shutdown.
    fn prune(&mut self, state: &State) {
        if self.shutdowns.len() > self.prune_above {
            // The caller's state may be older than a task.
            self.shutdowns.retain(|task, end| end.version > state.version || state.tasks.contains_key(task));
            self.blockers.clear();
            self.prune_above = 2 * self.shutdowns.len();
        }
    }

    /// Hides pending shutdowns from a node while load balancers may still route to the tasks. It does so by resetting
    /// their desired state to `Running` in `assigned`.
    ///
    /// Returns when to check again if no acknowledgement arrives first, or `None` if no shutdown was delayed.
    pub fn delay_shutdowns(&mut self, state: &State, assigned: &mut Assignments, now: Duration) -> Option<Duration> {
        self.prune(state);
        let ending =
            assigned.tasks.values_mut().filter(|task| task.desired > TaskState::Running && may_be_backend(state, task));
        let mut recheck_at: Option<Duration> = None;
        for task in ending {
            let Some(service) = state.services.get(&task.service) else { continue };
            let new = PendingShutdown { version: state.version, deadline: now + drain_timeout(state), released: false };
            let end = *self.shutdowns.entry(task.id).or_insert(new);
            if !end.released && self.must_wait(state, service, end, now) {
                Arc::make_mut(task).desired = TaskState::Running;
                recheck_at = Some(recheck_at.map_or(end.deadline, |before| before.min(end.deadline)));
            } else {
                self.shutdowns.insert(task.id, PendingShutdown { released: true, ..end });
            }
        }
        recheck_at
    }
}

/// Returns [`DRAIN_TIMEOUT`] plus the time that a healthy worker of a large cluster may need to replace a failed
/// manager: two keepalive periods and the reconnect window, which are equally long.
fn drain_timeout(state: &State) -> Duration {
    DRAIN_TIMEOUT + 3 * Timing::of(state).reconnect_window
}

/// Returns whether the task may be a backend of a load balancer.
fn may_be_backend(state: &State, task: &Task) -> bool {
    let runs = |container: &model::ContainerStatus| container.phase == ContainerPhase::Running;
    (!task.spec.has_own_endpoint || state.services.get(&task.service).is_some_and(model::Service::is_routed))
        && task.status.state == TaskState::Running
        && task.status.container.as_ref().is_some_and(runs)
}

/// Returns the nodes that load-balance the service: all nodes if it has an ingress port or routes, otherwise the nodes
/// on its networks and those that publish its other ports.
fn balancing_nodes<'a>(state: &'a State, service: &'a Service) -> Box<dyn Iterator<Item = NodeId> + 'a> {
    if assignment::is_balanced_everywhere(service) {
        return Box::new(state.nodes.keys().copied());
    }
    let networks = service.spec.network.attachments().iter().filter_map(|on| state.network_of(on));
    // These nodes have a lease anyway, unless the service is on the default bridge.
    let hosts = state.tasks_of(service.id).take_while(|_| !service.endpoint.ports.is_empty());
    let hosts = hosts.filter(|task| !task.status.state.is_terminal()).filter_map(|task| task.node);
    Box::new(networks.flat_map(|network| network.leases.keys().copied()).chain(hosts))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::nodes::assignment::assignments;
    use crate::state::Command;
    use crate::test_fixture::{TestCluster, node, port, rolling, stack};

    /// Builds a three-node cluster in which `web` has an ingress port and its only task has just been set to shut down.
    fn stopping_task() -> (TestCluster, DrainBarrier) {
        let mut world = TestCluster::new(3);
        world.up(stack([model::ServiceSpec { ports: vec![port(Some(80))], ..rolling("web", |_| ()) }])).unwrap();
        world.finish();
        let mut balancers = DrainBarrier::default();
        for id in 1..=3 {
            balancers.step(node(id), 1, Event::Started);
            balancers.step(node(id), 1, Event::Unchanged { version: world.state.version });
        }

        let task = world.task("web");
        world.apply([Command::SetDesired {
            task: task.id,
            desired: TaskState::Shutdown,
            expected_version: task.meta.version,
        }]);
        (world, balancers)
    }

    /// Returns whether the shutdown is released to the task's node at second `now`, and when to check again.
    fn poll_shutdown(world: &TestCluster, balancers: &mut DrainBarrier, now: u64) -> (bool, Option<u64>) {
        let task = world.task("web");
        let mut assigned = assignments(&world.state, task.node.unwrap());
        let recheck_at = balancers.delay_shutdowns(&world.state, &mut assigned, Duration::from_secs(now));
        (assigned.tasks[&task.id].desired == TaskState::Shutdown, recheck_at.map(|at| at.as_secs()))
    }

    fn acknowledge(world: &TestCluster, balancers: &mut DrainBarrier, id: u128, sequence: u64) {
        balancers.step(node(id), 1, Event::Sent { sequence, version: world.state.version });
        balancers.step(node(id), 1, Event::Acknowledged { sequence });
    }

    #[test]
    fn shutdown_waits_for_all_load_balancers() {
        let (world, mut balancers) = stopping_task();
        for id in 1..=3 {
            assert_eq!(poll_shutdown(&world, &mut balancers, 10), (false, Some(15)));
            acknowledge(&world, &mut balancers, id, 1);
        }
        assert_eq!(poll_shutdown(&world, &mut balancers, 10), (true, None));
        balancers.step(node(2), 2, Event::Started);
        assert_eq!(poll_shutdown(&world, &mut balancers, 10), (true, None), "a released shutdown is not withdrawn");
    }

    #[test]
    fn waking_only_for_awaited_nodes_matches_a_full_check() {
        for (order, expected_wakeups) in [([1, 2, 3], 1), ([2, 3, 1], 2), ([3, 1, 2], 2), ([3, 2, 1], 3)] {
            let (world, mut balancers) = stopping_task();
            let mut result = poll_shutdown(&world, &mut balancers, 0);
            let mut wakeups = 0;
            for id in order {
                acknowledge(&world, &mut balancers, id, 1);
                let mut uncached = DrainBarrier { blockers: BTreeMap::new(), ..balancers.clone() };
                if balancers.take_awaited(node(id)) {
                    (result, wakeups) = (poll_shutdown(&world, &mut balancers, 0), wakeups + 1);
                }
                assert_eq!(result, poll_shutdown(&world, &mut uncached, 0), "{order:?}");
            }
            assert_eq!((result.0, wakeups), (true, expected_wakeups), "{order:?}");
        }
    }

    #[test]
    fn shutdown_in_a_large_cluster_outlasts_the_reconnects_after_a_failover() {
        let (mut world, _) = stopping_task();
        for id in (4..=2001).map(node) {
            world
                .state
                .nodes
                .insert(id, model::Node::new(id, Default::default(), Default::default(), NodeState::Ready));
        }
        let mut new_leader = DrainBarrier::default();
        assert_eq!([0, 15, 20].map(|now| poll_shutdown(&world, &mut new_leader, now).0), [false, false, true]);
    }

    #[test]
    fn host_port_on_the_default_bridge_is_drained_by_its_node() {
        let mut world = TestCluster::new(2);
        let bridge = model::AttachmentSpec { network: crate::state::BRIDGE.into(), ..Default::default() };
        let network = model::NetworkMode::Networks(vec![bridge]);
        let ports = vec![model::PortSpec { mode: model::PublishMode::Host, ..port(Some(80)) }];
        world.up(stack([model::ServiceSpec { network, ports, ..rolling("web", |_| ()) }])).unwrap();
        world.finish();
        let nodes = Vec::from_iter(balancing_nodes(&world.state, world.service("web")));
        assert_eq!(nodes, [world.task("web").node.unwrap()]);
    }

    #[test]
    fn unaffected_nodes_do_not_delay_shutdown() {
        let (world, mut balancers) = stopping_task();
        let version = world.state.version;
        acknowledge(&world, &mut balancers, 1, 1);
        balancers.record_affected(&AffectedNodes::default(), version - 1);
        assert!(
            !poll_shutdown(&world, &mut balancers.clone(), 0).0,
            "the affected nodes of this version are not known yet"
        );

        let mut own = balancers.clone();
        own.record_affected(&AffectedNodes::default(), version);
        assert!(poll_shutdown(&world, &mut own, 0).0);
        let mut all = balancers.clone();
        let mut alone = world.state.clone();
        alone.cluster = None;
        all.record_affected(&AffectedNodes::between(&alone, &world.state), version);
        assert!(!poll_shutdown(&world, &mut all, 0).0);

        balancers.step(node(2), 2, Event::Started);
        balancers.record_affected(&AffectedNodes::default(), version);
        assert!(!poll_shutdown(&world, &mut balancers, 0).0, "a new session's progress is unknown");
    }

    #[test]
    fn stale_acknowledgement_does_not_release_shutdown() {
        let (world, mut balancers) = stopping_task();
        balancers.step(node(1), 1, Event::Sent { sequence: 1, version: world.state.version - 1 });
        balancers.step(node(1), 1, Event::Sent { sequence: 2, version: world.state.version });
        balancers.step(node(1), 1, Event::Acknowledged { sequence: 1 });
        (2..=3).for_each(|id| acknowledge(&world, &mut balancers, id, 1));
        assert!(!poll_shutdown(&world, &mut balancers, 0).0);
        balancers.step(node(1), 7, Event::Acknowledged { sequence: 2 });
        assert!(!poll_shutdown(&world, &mut balancers, 0).0, "an acknowledgement from another session is ignored");
        balancers.step(node(1), 1, Event::Acknowledged { sequence: 2 });
        assert!(poll_shutdown(&world, &mut balancers, 0).0);
    }

    #[test]
    fn shutdown_waits_once_for_late_node_and_never_for_down_node() {
        let (mut world, mut balancers) = stopping_task();
        acknowledge(&world, &mut balancers, 1, 1);
        acknowledge(&world, &mut balancers, 2, 1);
        assert_eq!(poll_shutdown(&world, &mut balancers, 0), (false, Some(5)));

        let mut down = world.clone();
        down.apply([Command::SetNodeState { node: node(3), state: NodeState::Down }]);
        assert!(poll_shutdown(&down, &mut balancers.clone(), 0).0);
        assert!(poll_shutdown(&world, &mut balancers, 5).0);

        // The next shutdown does not wait for the late node. Once the node catches up, shutdowns wait for it again.
        world.finish();
        let next = world.live("web")[0].clone();
        world.apply([Command::SetDesired {
            task: next.id,
            desired: TaskState::Shutdown,
            expected_version: next.meta.version,
        }]);

        let held = |balancers: &mut DrainBarrier| {
            let mut assigned = assignments(&world.state, next.node.unwrap());
            balancers.delay_shutdowns(&world.state, &mut assigned, Duration::from_secs(6)).is_some()
        };
        (1..=2).for_each(|id| acknowledge(&world, &mut balancers, id, 2));
        assert!(!held(&mut balancers.clone()));

        balancers.step(node(3), 1, Event::Sent { sequence: 1, version: 1 });
        balancers.step(node(3), 1, Event::Acknowledged { sequence: 1 });
        assert!(held(&mut balancers));
    }

    #[test]
    fn task_with_its_own_endpoint_shuts_down_immediately() {
        let (world, mut balancers) = stopping_task();
        let task = world.task("web");
        let mut assigned = assignments(&world.state, task.node.unwrap());
        let own = Arc::make_mut(assigned.tasks.get_mut(&task.id).unwrap());
        Arc::make_mut(&mut own.spec).has_own_endpoint = true;
        assert_eq!(balancers.delay_shutdowns(&world.state, &mut assigned, Duration::ZERO), None);
    }

    #[test]
    fn unrouted_task_shuts_down_immediately() {
        let (world, mut balancers) = stopping_task();
        let mut all_down = world.clone();
        for id in 1..=3 {
            all_down.apply([Command::SetNodeState { node: node(id), state: NodeState::Down }]);
        }
        assert!(poll_shutdown(&all_down, &mut balancers.clone(), 0).0);
        let task = world.task("web");
        let mut ended = world.clone();
        ended.exit(&task, TaskState::Failed, 1);
        assert!(poll_shutdown(&ended, &mut balancers, 0).0);
    }
}
