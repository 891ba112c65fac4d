//! Keeps one live session per node, and notifies each session of the state changes that affect its node. A new session
//! ends the node's previous session, because the agent has either restarted or lost that stream.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use model::NodeId;
use parking_lot::{Mutex, MutexGuard};
use tokio::sync::{Semaphore, SemaphorePermit, oneshot, watch};
use tokio::time::Instant;

use crate::leader::acks::AckTracker;
use crate::nodes::assignment::{AffectedNodes, Changes, SharedTables};
use crate::raft::store::Store;
use crate::state::State;

/// A change to shared data may wait this long for each node that it affects, so that later changes are sent with it.
const INTERVAL_PER_NODE: Duration = Duration::from_millis(1);
/// The upper limit of that wait. It leaves the nodes time to acknowledge a change within the drain timeout.
const INTERVAL_MAX: Duration = Duration::from_secs(2);
/// The number of sessions that may be in the runtime's queue to compute assignments. Heartbeats share that queue.
const TURNS: usize = 32;

/// The registry of live sessions.
pub struct Sessions {
    live: Mutex<SessionTable>,
    turns: Semaphore,
}

impl Default for Sessions {
    fn default() -> Self {
        Self { live: Mutex::default(), turns: Semaphore::new(TURNS) }
    }
}

#[derive(Default)]
struct SessionTable {
    last_id: u64,
    by_node: BTreeMap<NodeId, Session>,
    /// The latest state whose changes have been recorded in the sessions.
    state: Arc<State>,
    /// The tables of `state`.
    tables: SharedTables,
}

struct Session {
    id: u64,
    superseded_tx: oneshot::Sender<()>,
    changed_tx: watch::Sender<Option<Duration>>,
    /// Changes that affect the node and that the session has not fetched yet.
    pending: Changes,
}

/// A session's registration as the live session of its node.
pub struct SessionHandle {
    node: NodeId,
    /// The unique ID of the session.
    pub id: u64,
    /// Fires when a newer session has replaced this one.
    pub superseded: oneshot::Receiver<()>,
    pub changed: ChangeSignal,
}

/// Signals that a node's assignments may have changed. It holds the interval after the session's previous
/// update at which the most urgent change is due.
pub struct ChangeSignal(watch::Receiver<Option<Duration>>);

impl ChangeSignal {
    /// Waits until a change is due. Returns `None` if a newer session has replaced this one.
    pub async fn due(&mut self, previous_update: Instant) -> Option<()> {
        loop {
            let interval = *self.0.borrow_and_update();
            let deadline = previous_update + interval.unwrap_or_default();
            // Even an expired timer can take a millisecond to fire.
            if interval.is_some() && deadline <= Instant::now() {
                return Some(());
            }
            tokio::select! {
                changed = self.0.changed() => changed.ok()?,
                () = tokio::time::sleep_until(deadline), if interval.is_some() => {}
            }
        }
    }
}

impl Session {
    /// Wakes the session only if it has no change that is due as early.
    fn notify(&self, interval: Duration) {
        self.changed_tx.send_if_modified(|pending| {
            let earliest = pending.map_or(interval, |pending| pending.min(interval));
            pending.replace(earliest) != Some(earliest)
        });
    }
}

impl SessionTable {
    fn record(&mut self, affected: &AffectedNodes) {
        self.tables.invalidate(affected);
        let fan_out = affected.nodes().map_or(self.by_node.len(), |nodes| nodes.len());
        let interval = (INTERVAL_PER_NODE * u32::try_from(fan_out).unwrap_or(u32::MAX)).min(INTERVAL_MAX);
        let record = |node: NodeId, session: &mut Session| {
            session.pending.merge(affected, node);
            session.notify(if affected.is_direct(node) { Duration::ZERO } else { interval });
        };
        let Some(nodes) = affected.nodes() else {
            return self.by_node.iter_mut().for_each(|(node, session)| record(*node, session));
        };
        for node in nodes {
            self.by_node.entry(*node).and_modify(|session| record(*node, session));
        }
    }
}

impl Sessions {
    /// Registers a new session for `node` and ends the previous one, if any.
    pub fn register(&self, node: NodeId) -> SessionHandle {
        let mut live = self.live.lock();
        live.last_id += 1;
        let id = live.last_id;
        let (superseded_tx, superseded) = oneshot::channel();
        let (changed_tx, changes) = watch::channel(None);
        let session = Session { id, superseded_tx, changed_tx, pending: Changes::everything() };
        if let Some(older) = live.by_node.insert(node, session) {
            // The older session may have ended already.
            let _ = older.superseded_tx.send(());
        }
        SessionHandle { node, id, superseded, changed: ChangeSignal(changes) }
    }

    /// Notifies each session of the changes that affect its node, until Raft stops.
    pub async fn broadcast_changes(&self, store: &Store, progress: &AckTracker) {
        let mut changes = store.watch();
        loop {
            tokio::select! {
                changed = changes.changed() => if changed.is_err() { return },
                () = store.stopped() => return,
            }
            drop(self.record_changes(store, progress));
        }
    }

    /// Waits for a session's turn to compute assignments. Further changes accumulate meanwhile, so a busy leader sends
    /// fewer, larger messages. The permit must not be held while waiting for an agent.
    pub async fn turn(&self) -> Option<SemaphorePermit<'_>> {
        let permit = self.turns.acquire().await.ok();
        // The computation never yields, so the permits would otherwise always be free.
        tokio::task::yield_now().await;
        permit
    }

    /// Calls `update` with the current state, its tables, and the changes that affect the session's node since its
    /// previous call. Returns that state and the result, or `None` if a newer session has replaced this one.
    pub fn take_changes<T>(
        &self,
        store: &Store,
        progress: &AckTracker,
        (node, id): (NodeId, u64),
        update: impl FnOnce(&State, &mut SharedTables, &Changes) -> T,
    ) -> Option<(Arc<State>, T)> {
        let mut live = self.record_changes(store, progress);
        let SessionTable { by_node, state, tables, .. } = &mut *live;
        let session = by_node.get_mut(&node).filter(|session| session.id == id)?;
        session.changed_tx.send_replace(None);
        Some((state.clone(), update(state, tables, &std::mem::take(&mut session.pending))))
    }

    /// Records new state changes in each affected session and notifies it.
    fn record_changes(&self, store: &Store, progress: &AckTracker) -> MutexGuard<'_, SessionTable> {
        let mut live = self.live.lock();
        let after = store.snapshot();
        let before = std::mem::replace(&mut live.state, after.clone());

        // Skip the diff if there are no sessions, as on a follower.
        if live.by_node.is_empty() {
            live.tables = SharedTables::default();
            return live;
        }

        if Arc::ptr_eq(&before, &after) {
            return live;
        }

        let affected = AffectedNodes::between(&before, &after);
        progress.record_affected(&affected, after.version);
        live.record(&affected);
        live
    }

    /// Unregisters the session, unless a newer one has replaced it.
    pub fn release(&self, claim: &SessionHandle) {
        let mut live = self.live.lock();
        if live.by_node.get(&claim.node).is_some_and(|session| session.id == claim.id) {
            live.by_node.remove(&claim.node);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::test_fixture::{TestCluster, node, port, service, stack};

    #[test]
    fn shared_changes_wait_longer_in_larger_clusters_but_own_changes_do_not() {
        let mut world = TestCluster::new(1);
        let before = world.state.clone();
        world.up(stack([model::ServiceSpec { ports: vec![port(Some(80))], ..service("web") }])).unwrap();
        world.converge();
        for (nodes, expected) in [(3, INTERVAL_PER_NODE * 3), (5000, INTERVAL_MAX)] {
            let sessions = Sessions::default();
            let handles: Vec<_> = (1..=nodes).map(|number| sessions.register(node(number))).collect();
            let mut live = sessions.live.lock();
            live.record(&AffectedNodes::between(&before, &world.state));
            // A less urgent change postpones nothing.
            live.by_node[&node(1)].notify(INTERVAL_MAX);
            assert_eq!([0, 1].map(|at| *handles[at].changed.0.borrow()), [Some(Duration::ZERO), Some(expected)]);
        }
    }

    #[test]
    fn newest_session_supersedes_older_ones() {
        let sessions = Sessions::default();
        let node = NodeId::from_random(1);
        let mut first = sessions.register(node);
        let mut second = sessions.register(node);
        assert!(first.superseded.try_recv().is_ok());
        sessions.release(&first);
        assert!(second.superseded.try_recv().is_err());
        let _third = sessions.register(node);
        assert!(second.superseded.try_recv().is_ok());
    }
}
