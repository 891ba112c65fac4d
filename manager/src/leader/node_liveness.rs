//! Tracks node heartbeats. Deadlines are kept in memory, and the resulting node states are written to the cluster
//! state.

use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, Instant};

use imbl::OrdMap;
use imbl::ordmap::DiffItem;
use model::{Node, NodeId, NodeState, TaskId, Timestamp};
use parking_lot::Mutex;
use tokio::sync::Notify;

use super::backoff::Backoff;
use super::hang_probe::{self, HangProbes};
use super::loads::LoadTable;
use crate::error::Error;
use crate::nodes::liveness::{self, Down, Event, Liveness};
use crate::nodes::orphaned::{self, DelayReason, OrphanDelay};
use crate::raft::store::{self, Store};
use crate::rules::apply::apply;
use crate::scheduling::timing::{self, Timing};
use crate::state::{Command, Entry, State};

/// How often a leader without a quorum checks whether it has one again.
const QUORUM_POLL_INTERVAL: Duration = Duration::from_millis(100);

/// Tracks node heartbeats and decides when to orphan the tasks of down nodes. The dispatcher records heartbeats, and
/// the leader acts on them.
pub struct NodeMonitor {
    start: Instant,
    inner: Mutex<MonitorState>,
    wake: Notify,
    /// The load that the nodes report.
    pub(crate) loads: LoadTable,
}

#[derive(Default)]
struct MonitorState {
    liveness: Liveness,
    /// The nodes as of the last check.
    nodes: OrdMap<NodeId, Node>,
    /// Nodes that sent a heartbeat but are not marked ready yet.
    newly_alive: BTreeSet<NodeId>,
    /// Nodes that missed their deadline but are not marked down yet.
    down: BTreeSet<NodeId>,
    /// When the deadlines are to be checked next.
    next_check_at: Option<Duration>,
    /// The next time at which a task on a down node may be orphaned.
    next_orphan_at: Option<Duration>,
    /// Nodes whose tasks the last check decided to orphan. That decision may not be in the state yet.
    orphaned_nodes: BTreeSet<NodeId>,
    /// The feature level that each node has reported in its last session with this manager.
    feature_levels: BTreeMap<NodeId, u32>,
}

impl Default for NodeMonitor {
    fn default() -> Self {
        Self { start: Instant::now(), inner: Mutex::default(), wake: Notify::new(), loads: LoadTable::default() }
    }
}

impl NodeMonitor {
    /// Records that a node has opened a session or sent a message.
    pub fn record_heartbeat(&self, node: NodeId) {
        let mut inner = self.inner.lock();
        liveness::step(&mut inner.liveness, Event::Heartbeat(node), self.start.elapsed());
        inner.down.remove(&node);
        let is_ready = inner.nodes.get(&node).is_some_and(|node| node.state == NodeState::Ready);
        if !is_ready && inner.newly_alive.insert(node) {
            self.wake.notify_one();
        }
    }

    /// Records the feature level that a node would support as a manager.
    pub fn record_feature_level(&self, node: NodeId, level: u32) {
        self.inner.lock().feature_levels.insert(node, level);
    }

    /// Returns the feature level of a node, if it has had a session with this manager.
    pub fn feature_level_of(&self, node: NodeId) -> Option<u32> {
        self.inner.lock().feature_levels.get(&node).copied()
    }

    /// Marks nodes as ready or down for one leader term. All deadlines restart at the beginning of the term.
    pub(super) async fn run(&self, store: &Store) {
        self.start_term(&store.snapshot(), store::now());
        let mut changes = store.watch();
        let mut backoff = Backoff::default();
        let mut probes = HangProbes::default();
        loop {
            changes.mark_unchanged();
            if let Some(hung) = probes.probe(store).await {
                self.inner.lock().liveness.set_hung(hung);
            }

            self.await_quorum(store).await;
            self.detect_stall();
            if let Err(error) = self.reconcile(store).await {
                backoff.wait("failed to update node states", &error).await;
                if error.is_full_disk() {
                    self.reset_missed_deadlines();
                }
                continue;
            }

            backoff.reset();
            tokio::select! {
                changed = changes.changed() => if changed.is_err() { return },
                () = self.wake.notified() => {}
                () = self.next_deadline() => {}
            }
        }
    }

    /// Waits for a quorum, and records the end of an outage. A proposal made without a quorum would be committed when
    /// the quorum returns, although it took no account of the outage.
    async fn await_quorum(&self, store: &Store) {
        while !store.raft().is_confirmed() {
            tokio::time::sleep(QUORUM_POLL_INTERVAL).await;
        }
        if let Some(at) = store.raft().outage_ended_at() {
            self.inner.lock().liveness.end_outage(at.saturating_duration_since(self.start));
        }
    }

    /// Resets the tracker for a new leader term. Starts with the longest lease that the previous leader may have
    /// granted as the timeout.
    fn start_term(&self, state: &State, wall: Timestamp) {
        let MonitorState { newly_alive: alive, mut feature_levels, .. } = std::mem::take(&mut *self.inner.lock());
        feature_levels.retain(|node, _| state.nodes.contains_key(node));
        self.inner.lock().feature_levels.extend(feature_levels);
        self.inner.lock().liveness.set_timeout(timing::longest_lease(state, wall), self.start.elapsed());
        for node in alive {
            self.record_heartbeat(node);
        }
    }

    /// Restarts the deadlines of nodes that missed them, because a full disk may also have blocked their heartbeats.
    fn reset_missed_deadlines(&self) {
        let now = self.start.elapsed();
        let mut inner = self.inner.lock();
        for node in std::mem::take(&mut inner.down) {
            liveness::step(&mut inner.liveness, Event::Heartbeat(node), now);
        }
    }

    fn detect_stall(&self) {
        let mut inner = self.inner.lock();
        if let Some(due) = inner.next_check_at {
            liveness::step(&mut inner.liveness, Event::Woke { due }, self.start.elapsed());
        }
    }

    async fn reconcile(&self, store: &Store) -> Result<(), Error> {
        let state = store.snapshot();
        let mut commands = self.pending_commands(&state);
        if store.is_in_safe_mode() {
            commands.retain(|command| is_allowed_in_safe_mode(&state, command));
        }
        if commands.is_empty() {
            return Ok(());
        }

        let marked_down = |command: &Command| match command {
            Command::SetNodeState { node, state: NodeState::Down } => state.nodes.get(node),
            _ => None,
        };
        let down: Vec<&Node> = commands.iter().filter_map(marked_down).collect();
        store.propose(commands).await?;
        for node in down {
            tracing::info!(node = %node.id, hostname = node.description.hostname, "node marked down: no heartbeat");
        }
        Ok(())
    }

    /// Returns the commands that bring node states in line with the deadlines and orphan lost tasks. If proposing them
    /// fails, the next call returns them again.
    fn pending_commands(&self, state: &State) -> Vec<Command> {
        let now = self.start.elapsed();
        let mut inner = self.inner.lock();
        let timeout = Timing::of(state).heartbeat_timeout;
        if timeout != inner.liveness.timeout() {
            inner.liveness.set_timeout(timeout, now);
        }

        let known = std::mem::replace(&mut inner.nodes, OrdMap::clone(&state.nodes));
        for change in known.diff(&state.nodes) {
            if let DiffItem::Remove(node, _) = change {
                inner.feature_levels.remove(node);
            }
            if let DiffItem::Add(_, node) | DiffItem::Update { new: (_, node), .. } = change
                && node.state != NodeState::Unknown
            {
                liveness::step(&mut inner.liveness, Event::Known(node.id), now);
            }
        }

        let late = liveness::step(&mut inner.liveness, Event::Tick, now);
        inner.next_check_at = inner.liveness.next_check(now);
        inner.down.extend(late.into_iter().map(|Down(node)| node));
        let is = |node: &NodeId, wanted: NodeState| state.nodes.get(node).is_none_or(|node| node.state == wanted);
        let MonitorState { newly_alive, down, liveness, .. } = &mut *inner;
        newly_alive.retain(|node| !is(node, NodeState::Ready));
        down.retain(|node| !is(node, NodeState::Down));

        let ready = newly_alive.iter().map(|node| Command::SetNodeState { node: *node, state: NodeState::Ready });
        let lost = down.iter().map(|node| Command::SetNodeState { node: *node, state: NodeState::Down });
        let in_outage = down.iter().filter(|node| liveness.silence_in_outage(**node).is_some());
        let in_outage = in_outage.map(|node| Command::NodeLostInOutage { node: *node });
        let mut commands: Vec<Command> = ready.chain(lost).chain(in_outage).collect();
        if commands.is_empty() && state.nodes.down().chain(state.nodes.with_failed_disk()).next().is_none() {
            (inner.next_orphan_at, inner.orphaned_nodes) = Default::default();
            return commands;
        }

        // Orphan tasks in the same log entry, so that they are rescheduled promptly. An error here is ignored because
        // the real proposal returns it too.
        let mut draft = state.clone();
        let _ = apply(&mut draft, &Entry::new(Timestamp::NEVER, commands.clone()));
        let lost = orphaned::orphan_tasks(&draft, &inner.liveness, now);

        // Check again soon, because a machine with a hung daemon may then fail completely.
        let left = |wait: &OrphanDelay| {
            if wait.reason == DelayReason::HungDaemon {
                wait.remaining.min(hang_probe::PROBE_INTERVAL)
            } else {
                wait.remaining
            }
        };

        inner.next_orphan_at = lost.waiting.values().map(|wait| now + left(wait)).min();
        inner.orphaned_nodes = lost.commands.iter().filter_map(|command| orphaned_task_node(&draft, command)).collect();
        commands.extend(lost.commands);
        commands
    }

    /// Returns whether a node that just sent a heartbeat may run singleton tasks. Returns `false` if the last check
    /// decided to orphan the node's tasks. That can happen to a live node if the leader was stalled and had not read
    /// its heartbeats yet. `duration` is the length of the lease.
    pub fn may_have_lease(&self, node: NodeId, duration: Duration) -> bool {
        let mut inner = self.inner.lock();
        inner.liveness.record_lease(duration, self.start.elapsed());
        !inner.orphaned_nodes.contains(&node)
    }

    /// Returns why each task on a down node has not been orphaned yet. Only the leader has this information.
    pub fn orphan_delays(&self, state: &State) -> BTreeMap<TaskId, OrphanDelay> {
        let inner = self.inner.lock();
        let mut delays = orphaned::orphan_tasks(state.whole(), &inner.liveness, self.start.elapsed()).waiting;
        delays.retain(|task, _| state.tasks.contains_key(task));
        delays
    }

    async fn next_deadline(&self) {
        let next = {
            let inner = self.inner.lock();
            inner.next_check_at.into_iter().chain(inner.next_orphan_at).min()
        };
        match next {
            // Add a millisecond to be sure that the deadline has passed.
            Some(at) => tokio::time::sleep(at.saturating_sub(self.start.elapsed()) + Duration::from_millis(1)).await,
            None => std::future::pending().await,
        }
    }
}

/// Returns whether a leader in safe mode may propose `command`. A silent node may only be crashing, so it is not marked
/// down and keeps its tasks, except those whose removal it holds up.
fn is_allowed_in_safe_mode(state: &State, command: &Command) -> bool {
    match command {
        Command::SetNodeState { state: NodeState::Ready, .. } => true,
        Command::OrphanTask { task, .. } => {
            state.tasks.get(task).is_some_and(|task| task.desired == model::TaskState::Remove)
        }
        _ => false,
    }
}

/// Returns the node of the task that `command` orphans.
fn orphaned_task_node(state: &State, command: &Command) -> Option<NodeId> {
    match command {
        Command::OrphanTask { task, .. } => state.tasks.get(task)?.node,
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::test_fixture::{TestCluster, rolling, stack};
    use model::{ClusterSpec, NodeDescription, ServiceSpec};

    fn apply_commands(state: &mut State, commands: Vec<Command>) {
        apply(state, &Entry::new(Timestamp(1), commands)).unwrap();
    }

    #[test]
    fn node_goes_down_on_timeout_and_ready_on_heartbeat() {
        let mut state = State::default();
        let node = NodeId::from_random(1);
        let mut watch = NodeMonitor::default();
        apply_commands(&mut state, vec![Command::RegisterNode { node, description: NodeDescription::default() }]);
        watch.record_heartbeat(node);
        assert_eq!(watch.pending_commands(&state), []);

        // Simulate that an hour has passed.
        watch.start -= Duration::from_secs(3600);
        let down = vec![Command::SetNodeState { node, state: NodeState::Down }];
        assert_eq!(watch.pending_commands(&state), down);
        assert_eq!(watch.pending_commands(&state), down, "the command is repeated until it is applied");

        apply_commands(&mut state, down);
        assert_eq!(watch.pending_commands(&state), []);
        watch.record_heartbeat(node);
        let ready = vec![Command::SetNodeState { node, state: NodeState::Ready }];
        assert_eq!(watch.pending_commands(&state), ready);

        apply_commands(&mut state, ready);
        assert_eq!(watch.pending_commands(&state), []);
    }

    #[test]
    fn only_a_node_that_is_silent_since_an_outage_is_lost_in_it() {
        let node = NodeId::from_random(1);
        let hour = Duration::from_secs(3600);
        for (heard_before, outage, heard_after, expected) in [
            (false, Some(Duration::ZERO), false, true),
            (true, Some(hour), false, true),
            (false, Some(hour), true, false),
            (false, None, false, false),
        ] {
            let mut state = State::default();
            apply_commands(&mut state, vec![Command::RegisterNode { node, description: NodeDescription::default() }]);
            let mut watch = NodeMonitor::default();
            watch.pending_commands(&state);
            if let Some(at) = outage {
                watch.inner.lock().liveness.end_outage(at);
            }
            for is_heard in [heard_before, heard_after] {
                if is_heard {
                    watch.record_heartbeat(node);
                }
                watch.start -= hour;
            }

            let entry = Entry::new(Timestamp(1), watch.pending_commands(&state));
            apply(&mut state, &entry).unwrap();
            assert_eq!((state.nodes[&node].state, state.nodes[&node].lost_in_outage), (NodeState::Down, expected));
        }
    }

    #[test]
    fn deadlines_restart_after_full_disk() {
        let mut state = State::default();
        let node = NodeId::from_random(1);
        apply_commands(&mut state, vec![Command::RegisterNode { node, description: NodeDescription::default() }]);
        let mut watch = NodeMonitor::default();
        assert_eq!(watch.pending_commands(&state), []);
        for _ in 0..2 {
            watch.start -= Duration::from_secs(3600);
            assert_eq!(watch.pending_commands(&state).len(), 1);
            watch.reset_missed_deadlines();
            assert_eq!(watch.pending_commands(&state), []);
        }
    }

    #[test]
    fn new_leader_waits_for_leases_granted_before_heartbeat_was_shortened() {
        let mut world = TestCluster::new(2);
        let seconds = Duration::from_secs;
        let day = Duration::from_secs(86_400);
        world.up(stack([ServiceSpec { singleton: true, ..rolling("web", |_| ()) }])).unwrap();
        world.finish();

        let task = world.task("web");
        for heartbeat in [60, 20, 5].map(seconds) {
            world.apply([Command::UpdateCluster { spec: ClusterSpec { heartbeat, ..ClusterSpec::default() } }]);
        }

        world.apply([Command::SetNodeState { node: task.node.unwrap(), state: NodeState::Down }]);
        let wait = |wall| {
            let watch = NodeMonitor::default();
            watch.start_term(&world.state, wall);
            watch.pending_commands(&world.state);
            watch.orphan_delays(&world.state)[&task.id].remaining
        };

        // The new leader's clock may be off by a day.
        assert!(wait(world.now) > seconds(60));
        assert!(wait(world.now.plus(day)) > seconds(60));
        assert!(wait(world.now.plus(3 * day)) < seconds(30), "the longer lease must eventually stop applying");
    }

    #[test]
    fn new_leader_waits_full_timeout_before_marking_node_down() {
        let mut state = State::default();
        let node = NodeId::from_random(1);
        apply_commands(&mut state, vec![Command::RegisterNode { node, description: NodeDescription::default() }]);
        let mut watch = NodeMonitor::default();
        assert_eq!(watch.pending_commands(&state), []);
        watch.start -= Duration::from_secs(3600);
        assert_eq!(watch.pending_commands(&state).len(), 1);
    }
}
