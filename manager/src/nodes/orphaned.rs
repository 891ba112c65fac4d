//! Orphans the tasks of down nodes, so that they can be replaced. This normally happens immediately, but is delayed in
//! four cases:
//!
//! - A singleton task may still be running.
//! - Most nodes were lost together, which suggests a network failure.
//! - Only the node's daemon is hung.
//! - No other node can run the task.
//!
//! Also gives up the tasks that a node with a failed disk cannot start or stop.

use std::cell::LazyCell;
use std::collections::BTreeMap;
use std::fmt;
use std::time::Duration;

use model::{Availability, ContainerPhase, Mount, MountSource, Node, NodeState, Task, TaskId, TaskState};

use super::liveness::Liveness;
use crate::scheduling::timing::fencing_delay;
use crate::state::{Command, State};

/// How long orphaning is delayed when most nodes are lost together, as a multiple of the heartbeat timeout.
const MASS_FAILURE_TIMEOUTS: u32 = 6;
/// How long orphaning is delayed for the running tasks of a node whose daemon is hung.
const HUNG_DAEMON_GRACE: Duration = Duration::from_secs(60);
/// How long orphaning is delayed for a running task that no other node can run.
const IMMOVABLE_GRACE: Duration = Duration::from_secs(60);

/// The decisions for the tasks on down nodes.
#[derive(Debug, Default, PartialEq)]
pub struct OrphanPlan {
    /// Commands for the tasks to orphan now.
    pub commands: Vec<Command>,
    /// Tasks that will be orphaned later, unless their nodes come back.
    pub waiting: BTreeMap<TaskId, OrphanDelay>,
}

/// A delay before a task is orphaned.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct OrphanDelay {
    pub remaining: Duration,
    pub reason: DelayReason,
}

/// The reason for not orphaning a task yet.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum DelayReason {
    /// The task is a singleton, and may keep running until its node's lease expires.
    Leased,
    /// The machine responds, so the task is probably still running. The daemon is suspended, or blocked on disk or
    /// memory.
    HungDaemon,
    /// No other node can run the task, so replacing it would only restart it when its node returns.
    Immovable,
    /// Most nodes were lost at the same time.
    MassFailure {
        /// The number of lost nodes.
        lost: usize,
        /// The number of nodes considered.
        total: usize,
    },
}

impl fmt::Display for OrphanDelay {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.reason {
            DelayReason::Leased => write!(f, "a singleton task may still be running on the node")?,
            DelayReason::HungDaemon => {
                write!(f, "the daemon is unresponsive but its machine is reachable, which may be temporary")?
            }
            DelayReason::Immovable => {
                let seconds = self.remaining.as_secs() + 1;
                return write!(
                    f,
                    "no other node can run the task, so it is kept if its node reconnects within {seconds} s"
                );
            }
            DelayReason::MassFailure { lost, total } => {
                write!(f, "{lost} of {total} nodes were lost at the same time, which may be temporary")?
            }
        }
        write!(f, "; rescheduling in {} s unless the node reconnects", self.remaining.as_secs() + 1)
    }
}

/// Decides which tasks on down nodes to orphan. Does nothing if no node is ready, because nothing could replace the
/// tasks and their containers may still be running. `now` uses the same clock as `liveness`.
pub fn orphan_tasks(state: &State, liveness: &Liveness, now: Duration) -> OrphanPlan {
    let mut lost = OrphanPlan::default();
    if !state.nodes.values().any(|node| node.state == NodeState::Ready) {
        return lost;
    }
    // Compute this lazily. While a node is down, this function runs after every change, and usually that node has no
    // tasks left.
    let mass_failure = LazyCell::new(|| detect_mass_failure(state, liveness, now));
    for node in state.nodes.down() {
        let silence = liveness.since_heartbeat(node.id, now);
        let lease = liveness.max_lease(now.saturating_sub(silence));
        for task in state.tasks_on(node.id).filter(|task| can_orphan(state, node, task)) {
            let leased = task.fencing_token.map(|_| fencing_delay(lease, task.spec.stop_grace()));
            let reasons = [
                leased.map(|wait| (wait, DelayReason::Leased)),
                mass_failure.map(|mass_failure| (MASS_FAILURE_TIMEOUTS * liveness.timeout(), mass_failure)),
                (liveness.is_hung(node.id) && needs_no_daemon(task))
                    .then_some((HUNG_DAEMON_GRACE, DelayReason::HungDaemon)),
                (needs_no_daemon(task) && is_immovable(state, node, task))
                    .then_some((IMMOVABLE_GRACE, DelayReason::Immovable)),
            ];

            let longest =
                reasons.into_iter().flatten().filter(|(wait, _)| *wait > silence).max_by_key(|(wait, _)| *wait);
            match longest {
                Some((wait, reason)) => {
                    lost.waiting.insert(task.id, OrphanDelay { remaining: wait - silence, reason });
                }
                None => lost.commands.push(Command::OrphanTask { task: task.id, expected_version: task.meta.version }),
            }
        }
    }

    for node in state.nodes.with_failed_disk() {
        lost.commands.extend(state.tasks_on(node.id).filter_map(|task| leave_failed_disk(state, node, task)));
    }
    lost
}

/// Gives up a task on a node with a failed disk if it should stop, or if it should start and can do so elsewhere.
fn leave_failed_disk(state: &State, node: &Node, task: &Task) -> Option<Command> {
    if !can_orphan(state, node, task) || task.is_compose_container() {
        return None;
    }

    let phase = task.status.container.as_ref().map(|container| container.phase);
    let should_start = !matches!(phase, Some(ContainerPhase::Running | ContainerPhase::Paused)) && !task.intent.stopped;
    let should_stop = task.desired > TaskState::Running;
    // The node may be unable to report the end of a scheduled run, which would hold up all later runs.
    let is_scheduled = task.run.is_some();
    let is_stuck = should_stop || is_scheduled || should_start && !is_immovable(state, node, task);

    let expected_version = task.meta.version;
    // The next task of a global job runs on the same node, which admits one writer.
    if must_not_overlap(task) && !(is_scheduled && task.pinned_node.is_some()) {
        // The replacement waits until the node reports the end of the task, for which it needs no disk.
        let shut_down = Command::SetDesired { task: task.id, desired: TaskState::Shutdown, expected_version };
        return (is_stuck && !should_stop).then_some(shut_down);
    }
    is_stuck.then_some(Command::OrphanTask { task: task.id, expected_version })
}

/// Returns whether the task is a singleton, or writes data that its replacement may open.
fn must_not_overlap(task: &Task) -> bool {
    let is_data = |mount: &Mount| matches!(mount.source, MountSource::Volume { .. } | MountSource::Bind { .. });
    task.fencing_token.is_some() || task.spec.mounts().any(|mount| !mount.read_only && is_data(mount))
}

/// Detects whether most nodes were just lost. Nodes that fail together are marked down one by one, so a node counts as
/// lost as soon as it misses a heartbeat.
fn detect_mass_failure(state: &State, liveness: &Liveness, now: Duration) -> Option<DelayReason> {
    let mut lost = 0;
    let mut total = 0;
    for node in state.nodes.values().filter(|node| node.state != NodeState::Unknown) {
        let silence = liveness.since_heartbeat(node.id, now);
        let has_tasks = || state.tasks_on(node.id).any(|task| can_orphan(state, node, task));
        // A node that is marked down always counts as lost, because a new leader knows of no missed heartbeats from
        // before its term.
        let is_lost = node.state == NodeState::Down || silence > liveness.timeout() / 2;
        // Ignore nodes that went down long ago, whose tasks are already orphaned.
        if node.state == NodeState::Ready || silence < MASS_FAILURE_TIMEOUTS * liveness.timeout() && has_tasks() {
            total += 1;
            lost += usize::from(is_lost);
        }
    }
    (lost > 1 && 2 * lost > total).then_some(DelayReason::MassFailure { lost, total })
}

/// Returns whether the task keeps running while its node's daemon is hung. A task with a lease does not, because its
/// shim stops the container when the lease expires.
fn needs_no_daemon(task: &Task) -> bool {
    task.status.state == TaskState::Running && task.desired == TaskState::Running && task.fencing_token.is_none()
}

/// Returns whether no node other than `node` may run a replacement of the task.
fn is_immovable(state: &State, node: &Node, task: &Task) -> bool {
    let Some(service) = state.services.get(&task.service) else { return false };
    let placement = service.placement_for(task.spec_version);
    let is_alternative = |other: &Node| {
        other.id != node.id
            && !other.has_failed_disk()
            && placement.availability(other) == Availability::Active
            && placement.unmet(other).is_none()
            && placement.supports_platform(other)
            && service.unmet_grant(other).is_none()
            && !service.is_kept_off(placement, other)
    };
    !state.has_left(node)
        && (task.is_tied_to_node() || state.runs_at_most_once(service) || !state.nodes.values().any(is_alternative))
}

/// Returns whether the node has a task whose orphaning would be delayed if the node's daemon were only hung.
pub fn affected_by_hang(state: &State, node: &Node) -> bool {
    state.tasks_on(node.id).any(|task| needs_no_daemon(task) && can_orphan(state, node, task))
}

/// Returns whether the task may be orphaned. A task that is pinned to the node is not orphaned, unless it is being shut
/// down anyway.
fn can_orphan(state: &State, node: &Node, task: &Task) -> bool {
    let pinned = state.services.get(&task.service).is_some_and(|service| service.spec.placement.node == Some(node.id));
    !task.status.state.is_terminal() && (!pinned || task.desired > TaskState::Running)
}

#[cfg(test)]
mod tests {
    use model::{NodeState, RestartCondition, ServiceSpec};

    use super::*;
    use crate::nodes::liveness::{Event, step};
    use crate::test_fixture::{TestCluster, node, replicas, service, stack};

    /// Builds a cluster of `nodes` nodes in which `web` runs on the first node, and marks that node as down.
    fn first_node_down(nodes: u128, pinned: bool) -> TestCluster {
        let mut world = TestCluster::new(nodes);
        let mut web = service("web");
        web.container.restart.condition = RestartCondition::Always;
        web.placement.node = pinned.then(|| node(1));
        world.up(stack([web])).unwrap();
        world.converge();
        assert_eq!(world.task("web").node, Some(node(1)));
        world.apply([Command::SetNodeState { node: node(1), state: NodeState::Down }]);
        world
    }

    #[test]
    fn task_of_down_node_is_rescheduled() {
        let mut world = first_node_down(2, false);
        world.reconcile();
        let next = world.task("web");
        assert_eq!((next.node, next.failed_attempts), (Some(node(2)), 0));
    }

    #[test]
    fn hung_daemon_delays_orphaning_running_tasks() {
        let world = first_node_down(2, false);
        let mut liveness = Liveness::default();
        step(&mut liveness, Event::Heartbeat(node(1)), Duration::ZERO);
        step(&mut liveness, Event::Heartbeat(node(2)), HUNG_DAEMON_GRACE);
        let orphaned_count =
            |world: &TestCluster, liveness: &Liveness, now| orphan_tasks(&world.state, liveness, now).commands.len();
        let soon = HUNG_DAEMON_GRACE / 2;
        assert_eq!(orphaned_count(&world, &liveness, soon), 1);

        liveness.set_hung([node(1)].into());
        let wait = orphan_tasks(&world.state, &liveness, soon).waiting[&world.task("web").id];
        assert_eq!(wait, OrphanDelay { remaining: soon, reason: DelayReason::HungDaemon });
        assert_eq!(
            (orphaned_count(&world, &liveness, soon), orphaned_count(&world, &liveness, HUNG_DAEMON_GRACE)),
            (0, 1)
        );

        // A task that is shutting down gets no grace period.
        assert!(!needs_no_daemon(&Task { desired: TaskState::Shutdown, ..world.task("web") }));
    }

    #[test]
    fn tasks_are_not_orphaned_if_pinned_or_on_the_only_node() {
        for (nodes, pinned) in [(1, false), (2, true)] {
            let mut world = first_node_down(nodes, pinned);
            let before = world.task("web");
            assert_eq!(affected_by_hang(&world.state, &world.state.nodes[&node(1)]), !pinned);
            world.reconcile();
            assert_eq!(world.task("web"), before);
        }
    }

    #[test]
    fn short_outage_keeps_a_task_that_cannot_move_but_stops_its_traffic() {
        let mut world = TestCluster::new(2);
        let web = ServiceSpec { mode: model::ServiceMode::Global, ..crate::test_fixture::rolling("web", |_| ()) };
        world.up(stack([web])).unwrap();
        world.finish();
        world.apply([Command::SetNodeState { node: node(1), state: NodeState::Down }]);

        let mut liveness = Liveness::default();
        step(&mut liveness, Event::Heartbeat(node(1)), Duration::ZERO);
        step(&mut liveness, Event::Heartbeat(node(2)), IMMOVABLE_GRACE);
        let orphaned = |now| orphan_tasks(&world.state, &liveness, now).commands.len();
        assert_eq!((orphaned(IMMOVABLE_GRACE / 2), orphaned(IMMOVABLE_GRACE)), (0, 1));

        let endpoints = crate::nodes::assignment::assignments(&world.state, node(2)).endpoints;
        let serving = endpoints[&world.service("web").id].backends.iter().filter(|backend| backend.is_serving);
        assert_eq!(serving.map(|backend| backend.node).collect::<Vec<_>>(), [node(2)]);
    }

    #[test]
    fn removal_does_not_wait_for_down_node() {
        let mut world = first_node_down(2, true);
        world.apply([Command::RemoveStack { stack: "shop".into(), services: Vec::new() }]);
        world.reconcile();
        assert!(world.state.services.is_empty());
        assert!(world.state.tasks.is_empty());
    }

    /// Builds five nodes with one replica each. The first `lost` nodes last sent a heartbeat at time zero, and the
    /// others at `now`.
    fn cluster_with_lost_nodes(lost: u128, now: Duration) -> (TestCluster, Liveness) {
        let mut world = TestCluster::new(5);
        let mut web = ServiceSpec { mode: replicas(5), ..service("web") };
        web.container.restart.condition = RestartCondition::Always;
        world.up(stack([web])).unwrap();
        world.converge();

        let mut liveness = Liveness::default();
        for id in 1..=5 {
            step(&mut liveness, Event::Heartbeat(node(id)), if id <= lost { Duration::ZERO } else { now });
        }

        // The first node's deadline expires before the others'.
        world.apply([Command::SetNodeState { node: node(1), state: NodeState::Down }]);
        (world, liveness)
    }

    #[test]
    fn mass_node_failure_delays_orphaning() {
        let seconds = Duration::from_secs;
        let (world, liveness) = cluster_with_lost_nodes(2, seconds(5));
        assert_eq!(
            orphan_tasks(&world.state, &liveness, seconds(5)).commands.len(),
            1,
            "two of five is not a majority"
        );

        let (world, liveness) = cluster_with_lost_nodes(3, seconds(5));
        let lost = orphan_tasks(&world.state, &liveness, seconds(5));
        assert_eq!(lost.commands, []);
        let wait = lost.waiting.into_values().next().unwrap();
        assert_eq!(
            wait,
            OrphanDelay { remaining: seconds(25), reason: DelayReason::MassFailure { lost: 3, total: 5 } }
        );

        let message = "3 of 5 nodes were lost at the same time, which may be temporary; rescheduling in 26 s unless the node reconnects";
        assert_eq!(wait.to_string(), message);
        assert_eq!(orphan_tasks(&world.state, &liveness, seconds(30)).commands.len(), 1, "the delay is bounded");
    }

    #[test]
    fn new_leader_restarts_mass_failure_delay() {
        let (mut world, _) = cluster_with_lost_nodes(3, Duration::from_secs(5));
        world.apply([2, 3].map(|id| Command::SetNodeState { node: node(id), state: NodeState::Down }));
        let lost = orphan_tasks(&world.state, &Liveness::default(), Duration::ZERO);
        assert_eq!((lost.commands.len(), lost.waiting.len()), (0, 3));
    }

    #[test]
    fn singleton_is_orphaned_only_after_lease_expires() {
        let mut world = TestCluster::new(2);
        let mut web = crate::test_fixture::rolling("web", |_| ());
        (web.singleton, web.container.stop_grace_period) = (true, Some(Duration::from_secs(3)));
        world.up(stack([web])).unwrap();
        world.finish();

        let task = world.task("web");
        let at = task.node.unwrap();
        assert!(task.fencing_token.is_some());
        world.apply([Command::SetNodeState { node: at, state: NodeState::Down }]);
        let mut liveness = Liveness::default();
        step(&mut liveness, Event::Heartbeat(at), Duration::ZERO);

        let after = |millis| orphan_tasks(&world.state, &liveness, Duration::from_millis(millis));
        assert_eq!((after(10_079).commands.len(), after(10_080).commands.len()), (0, 1));
        assert_eq!(after(5_000).waiting[&task.id].reason, DelayReason::Leased);

        // The node reconnects while the orphan command is being proposed, so it keeps the task.
        let orphan = after(10_080).commands;
        world.apply([Command::SetNodeState { node: at, state: NodeState::Ready }]);
        world.apply(orphan);
        assert_eq!(world.task("web").status.state, TaskState::Running);
    }

    fn live_task(world: &TestCluster) -> Task {
        world.tasks("web").into_iter().find(Task::is_live).unwrap()
    }

    /// Fails the disk under `web`'s task, and returns that task.
    fn fail_disk(world: &mut TestCluster) -> Task {
        let task = live_task(world);
        let mut description = crate::test_fixture::description();
        description.conditions.disk_failed = true;
        world.apply([Command::RegisterNode { node: task.node.unwrap(), description }]);
        task
    }

    #[test]
    fn unstarted_task_leaves_a_failed_disk_if_another_node_can_run_it() {
        let mut world = TestCluster::new(2);
        world.up(stack([crate::test_fixture::rolling("web", |_| ())])).unwrap();
        world.reconcile();

        let first = fail_disk(&mut world);
        world.reconcile();
        let second = fail_disk(&mut world);
        assert_ne!(second.node, first.node);

        world.reconcile();
        assert_eq!(live_task(&world), second);
    }

    #[test]
    fn running_task_on_a_failed_disk_is_orphaned_only_when_it_should_stop_and_writes_no_data() {
        let mut world = TestCluster::new(2);
        world.up(stack([crate::test_fixture::rolling("web", |_| ())])).unwrap();
        world.finish();
        let mut task = fail_disk(&mut world);
        let is_orphaned =
            |task: &Task| leave_failed_disk(&world.state, &world.state.nodes[&task.node.unwrap()], task).is_some();
        assert!(!is_orphaned(&task));

        assert!(is_orphaned(&Task { run: Some(1), ..task.clone() }), "it would block its schedule");

        task.desired = TaskState::Shutdown;
        assert!(is_orphaned(&task));

        let spec = model::VolumeSpec { driver_opts: [("type".into(), "nfs".into())].into(), ..Default::default() };
        let source = MountSource::Volume { name: Some("data".into()), no_copy: false, subpath: None, spec };
        let mount = Mount { target: "/data".into(), read_only: false, source };
        std::sync::Arc::make_mut(&mut task.spec).container.mounts.push(mount);
        assert!(!is_orphaned(&task));
    }

    #[test]
    fn singleton_leaves_a_failed_disk_only_when_its_node_confirms_the_end() {
        let mut world = TestCluster::new(2);
        world.up(stack([ServiceSpec { singleton: true, ..crate::test_fixture::rolling("web", |_| ()) }])).unwrap();
        world.reconcile();
        let task = fail_disk(&mut world);
        world.reconcile();
        assert_eq!(world.state.tasks.get(&task.id).unwrap().desired, TaskState::Shutdown);
        assert!(world.state.tasks_of(task.service).all(|task| task.desired != TaskState::Running));

        world.exit(&task, TaskState::Shutdown, 0);
        world.reconcile();
        assert_eq!(live_task(&world).desired, TaskState::Running);
        assert_ne!(live_task(&world).node, task.node);
    }
}
