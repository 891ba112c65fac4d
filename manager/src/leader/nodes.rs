//! Tracks node heartbeats. Deadlines are kept in memory, and the resulting node states are written to the cluster
//! state.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use imbl::OrdMap;
use model::{Node, NodeId, NodeState, TaskId, Timestamp};
use tokio::sync::Notify;

use super::backoff::Backoff;
use super::standstill::{self, Knocks};
use crate::error::Error;
use crate::liveness::{self, Down, Event, Liveness};
use crate::orchestrator::lost::{self, Reason, Wait};
use crate::state::{Command, Entry, State, apply};
use crate::store::{self, Store};

/// Tracks node heartbeats and decides when to orphan the tasks of down nodes. The dispatcher records heartbeats, and
/// the leader acts on them.
pub struct NodeWatch {
    start: Instant,
    watched: Mutex<Watched>,
    heard: Notify,
}

#[derive(Default)]
struct Watched {
    liveness: Liveness,
    /// The nodes as of the last check.
    nodes: OrdMap<NodeId, Node>,
    /// Whether any node in `nodes` is down.
    any_down: bool,
    /// Nodes that sent a heartbeat but are not marked ready yet.
    heard: BTreeSet<NodeId>,
    /// Nodes that missed their deadline but are not marked down yet.
    down: BTreeSet<NodeId>,
    /// The next time at which a task on a down node may be orphaned.
    gives_up: Option<Duration>,
    /// Nodes whose tasks the last check decided to orphan. That decision may not be in the state yet.
    given_up: BTreeSet<NodeId>,
}

impl Default for NodeWatch {
    fn default() -> Self {
        Self { start: Instant::now(), watched: Mutex::default(), heard: Notify::new() }
    }
}

impl NodeWatch {
    /// Records that a node has opened a session or sent a message.
    pub fn heard(&self, node: NodeId) {
        let mut watched = self.watched();
        liveness::step(&mut watched.liveness, Event::Heard(node), self.start.elapsed());
        watched.down.remove(&node);
        let is_ready = watched.nodes.get(&node).is_some_and(|node| node.state == NodeState::Ready);
        if !is_ready && watched.heard.insert(node) {
            self.heard.notify_one();
        }
    }

    fn watched(&self) -> MutexGuard<'_, Watched> {
        self.watched.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Marks nodes as ready or down for one leader term. All deadlines restart at the beginning of the term.
    pub(super) async fn run(&self, store: &Store) {
        self.begin(&store.snapshot(), store::now());
        let mut changes = store.watch();
        let (mut backoff, mut knocks) = (Backoff::default(), Knocks::default());
        loop {
            changes.mark_unchanged();
            if let Some(standing) = knocks.knock(store).await {
                self.watched().liveness.stand_still(standing);
            }
            if let Err(error) = self.look(store).await {
                backoff.wait("failed to update node states", &error).await;
                if error.is_full_disk() {
                    self.forgive();
                }
                continue;
            }
            backoff.reset();
            tokio::select! {
                changed = changes.changed() => if changed.is_err() { return },
                () = self.heard.notified() => {}
                () = self.next_deadline() => {}
            }
        }
    }

    /// Resets the tracker for a new term, but allows for longer leases that the previous leader may have granted.
    fn begin(&self, state: &State, wall: Timestamp) {
        let heard = std::mem::take(&mut *self.watched()).heard;
        if let Some(cluster) = &state.cluster {
            self.watched().liveness.be_patient(cluster.longest_lease(wall), self.start.elapsed());
        }
        for node in heard {
            self.heard(node);
        }
    }

    /// Restarts the deadlines of nodes that missed them, because a full disk may also have blocked their heartbeats.
    fn forgive(&self) {
        let now = self.start.elapsed();
        let mut watched = self.watched();
        for node in std::mem::take(&mut watched.down) {
            liveness::step(&mut watched.liveness, Event::Heard(node), now);
        }
    }

    async fn look(&self, store: &Store) -> Result<(), Error> {
        let state = store.snapshot();
        let commands = self.marks(&state);
        if commands.is_empty() {
            return Ok(());
        }
        store.propose(commands).await.map(|_| ())
    }

    /// Returns the commands that bring node states in line with the deadlines and orphan lost tasks. If proposing them
    /// fails, the next call returns them again.
    fn marks(&self, state: &State) -> Vec<Command> {
        let now = self.start.elapsed();
        let mut watched = self.watched();
        if let Some(cluster) =
            state.cluster.as_ref().filter(|cluster| cluster.spec.heartbeat != watched.liveness.patience())
        {
            watched.liveness.be_patient(cluster.spec.heartbeat, now);
        }
        if !watched.nodes.ptr_eq(&state.nodes) {
            for node in state.nodes.values().filter(|node| node.state != NodeState::Unknown) {
                liveness::step(&mut watched.liveness, Event::Known(node.id), now);
            }
            watched.any_down = state.nodes.values().any(|node| node.state == NodeState::Down);
            watched.nodes = state.nodes.clone();
        }
        let late = liveness::step(&mut watched.liveness, Event::Tick, now);
        watched.down.extend(late.into_iter().map(|Down(node)| node));
        let is = |node: &NodeId, wanted: NodeState| state.nodes.get(node).is_none_or(|node| node.state == wanted);
        let Watched { heard, down, .. } = &mut *watched;
        heard.retain(|node| !is(node, NodeState::Ready));
        down.retain(|node| !is(node, NodeState::Down));
        let ready = heard.iter().map(|node| Command::SetNodeState { node: *node, state: NodeState::Ready });
        let lost = down.iter().map(|node| Command::SetNodeState { node: *node, state: NodeState::Down });
        let mut commands: Vec<Command> = ready.chain(lost).collect();
        if commands.is_empty() && !watched.any_down {
            (watched.gives_up, watched.given_up) = Default::default();
            return commands;
        }
        // Orphan tasks in the same log entry, so that they are rescheduled promptly. An error here is ignored because
        // the real proposal returns it too.
        let mut draft = state.clone();
        let _ = apply(&mut draft, &Entry::new(Timestamp::NEVER, commands.clone()));
        let lost = lost::give_up(&draft, &watched.liveness, now);
        // Check again soon, because a machine with a hung daemon may then fail completely.
        let left =
            |wait: &Wait| if wait.reason == Reason::Standstill { wait.left.min(standstill::AGAIN) } else { wait.left };
        watched.gives_up = lost.waiting.values().map(|wait| now + left(wait)).min();
        watched.given_up = lost.commands.iter().filter_map(|command| node_of(&draft, command)).collect();
        commands.extend(lost.commands);
        commands
    }

    /// Returns whether a node that just sent a heartbeat may run singleton tasks. Its tasks may be about to move: a
    /// leader that was stalled orphans the tasks of nodes whose heartbeats it has not read yet.
    pub fn may_have_lease(&self, node: NodeId) -> bool {
        !self.watched().given_up.contains(&node)
    }

    /// Returns why each task on a down node has not been orphaned yet. Only the leader has this information.
    pub fn waiting(&self, state: &State) -> BTreeMap<TaskId, Wait> {
        let watched = self.watched();
        lost::give_up(state, &watched.liveness, self.start.elapsed()).waiting
    }

    async fn next_deadline(&self) {
        let next = {
            let watched = self.watched();
            watched.liveness.next().into_iter().chain(watched.gives_up).min()
        };
        match next {
            // Add a millisecond to be sure that the deadline has passed.
            Some(at) => tokio::time::sleep(at.saturating_sub(self.start.elapsed()) + Duration::from_millis(1)).await,
            None => std::future::pending().await,
        }
    }
}

/// Returns the node of the task that `command` orphans.
fn node_of(state: &State, command: &Command) -> Option<NodeId> {
    match command {
        Command::OrphanTask { task, .. } => state.tasks.get(task)?.node,
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::world::{World, rolling, stack};
    use model::{ClusterSpec, NodeDescription, ServiceSpec};

    fn mark(state: &mut State, commands: Vec<Command>) {
        apply(state, &Entry::new(Timestamp(1), commands)).unwrap();
    }

    #[test]
    fn a_silent_node_is_marked_down_once_and_ready_when_it_is_heard() {
        let (mut state, node) = (State::default(), NodeId::from_random(1));
        let mut watch = NodeWatch::default();
        mark(&mut state, vec![Command::RegisterNode { node, description: NodeDescription::default() }]);
        watch.heard(node);
        assert_eq!(watch.marks(&state), []);
        // Simulate that an hour has passed.
        watch.start -= Duration::from_secs(3600);
        let down = vec![Command::SetNodeState { node, state: NodeState::Down }];
        assert_eq!(watch.marks(&state), down);
        assert_eq!(watch.marks(&state), down, "the command is repeated until it is applied");
        mark(&mut state, down);
        assert_eq!(watch.marks(&state), []);
        watch.heard(node);
        let ready = vec![Command::SetNodeState { node, state: NodeState::Ready }];
        assert_eq!(watch.marks(&state), ready);
        mark(&mut state, ready);
        assert_eq!(watch.marks(&state), []);
    }

    #[test]
    fn a_node_has_its_full_deadline_after_a_full_disk() {
        let (mut state, node) = (State::default(), NodeId::from_random(1));
        mark(&mut state, vec![Command::RegisterNode { node, description: NodeDescription::default() }]);
        let mut watch = NodeWatch::default();
        assert_eq!(watch.marks(&state), []);
        for _ in 0..2 {
            watch.start -= Duration::from_secs(3600);
            assert_eq!(watch.marks(&state).len(), 1);
            watch.forgive();
            assert_eq!(watch.marks(&state), []);
        }
    }

    #[test]
    fn a_new_leader_waits_for_leases_of_before_the_heartbeat_was_shortened() {
        let (mut world, seconds, day) = (World::new(2), Duration::from_secs, Duration::from_secs(86_400));
        world.up(stack([ServiceSpec { singleton: true, ..rolling("web", |_| ()) }])).unwrap();
        world.finish();
        let task = world.task("web");
        for heartbeat in [60, 20, 5].map(seconds) {
            world.take([Command::UpdateCluster { spec: ClusterSpec { heartbeat, ..ClusterSpec::default() } }]);
        }
        world.take([Command::SetNodeState { node: task.node.unwrap(), state: NodeState::Down }]);
        let wait = |wall| {
            let watch = NodeWatch::default();
            watch.begin(&world.state, wall);
            watch.marks(&world.state);
            watch.waiting(&world.state)[&task.id].left
        };
        // The new leader's clock may be off by a day.
        assert!(wait(world.now) > seconds(60) && wait(world.now.plus(day)) > seconds(60));
        assert!(wait(world.now.plus(3 * day)) < seconds(30), "the longer lease must eventually stop applying");
    }

    #[test]
    fn a_node_that_a_new_leader_has_never_heard_of_has_its_full_deadline() {
        let (mut state, node) = (State::default(), NodeId::from_random(1));
        mark(&mut state, vec![Command::RegisterNode { node, description: NodeDescription::default() }]);
        let mut watch = NodeWatch::default();
        assert_eq!(watch.marks(&state), []);
        watch.start -= Duration::from_secs(3600);
        assert_eq!(watch.marks(&state).len(), 1);
    }
}
