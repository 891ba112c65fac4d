//! Keeps one live session per node, and notifies each session of the state changes that affect its node. A new session
//! ends the node's previous session, because the agent has either restarted or lost that stream.

use std::collections::BTreeMap;
use std::sync::Arc;

use model::NodeId;
use parking_lot::{Mutex, MutexGuard};
use tokio::sync::{oneshot, watch};

use super::acks::AckTracker;
use crate::assignment::{AffectedNodes, Changes};
use crate::state::State;
use crate::store::Store;

/// The registry of live sessions.
#[derive(Default)]
pub struct Sessions {
    live: Mutex<SessionTable>,
}

#[derive(Default)]
struct SessionTable {
    last_id: u64,
    by_node: BTreeMap<NodeId, Session>,
    /// The latest state whose changes have been recorded in the sessions.
    state: Arc<State>,
}

struct Session {
    id: u64,
    superseded_tx: oneshot::Sender<()>,
    changed_tx: watch::Sender<()>,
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
    /// Notified when the node's assignments may have changed.
    pub changed: watch::Receiver<()>,
}

impl Sessions {
    /// Registers a new session for `node` and ends the previous one, if any.
    pub fn register(&self, node: NodeId) -> SessionHandle {
        let mut live = self.live.lock();
        live.last_id += 1;
        let id = live.last_id;
        let ((superseded_tx, superseded), (changed_tx, changes)) = (oneshot::channel(), watch::channel(()));
        let session = Session { id, superseded_tx, changed_tx, pending: Changes::everything() };
        if let Some(older) = live.by_node.insert(node, session) {
            // The older session may have ended already.
            let _ = older.superseded_tx.send(());
        }
        SessionHandle { node, id, superseded, changed: changes }
    }

    /// Notifies each session of the changes that affect its node, until Raft stops.
    pub async fn broadcast_changes(&self, store: &Store, progress: &AckTracker) {
        let mut changes = store.watch();
        loop {
            tokio::select! {
                changed = changes.changed() => if changed.is_err() { return },
                () = store.stopped() => return,
            }
            drop(self.record_changes(store, progress, None));
        }
    }

    /// Returns the current state, and the changes that affect the session's node since its previous call.
    pub fn take_changes(&self, store: &Store, progress: &AckTracker, claim: (NodeId, u64)) -> (Arc<State>, Changes) {
        let mut live = self.record_changes(store, progress, Some(claim.0));
        let session = live.by_node.get_mut(&claim.0).filter(|session| session.id == claim.1);
        let due = session.map(|session| std::mem::take(&mut session.pending)).unwrap_or_default();
        (live.state.clone(), due)
    }

    /// Records new state changes in each affected session and notifies it. The session of the calling node is not
    /// notified.
    fn record_changes(
        &self,
        store: &Store,
        progress: &AckTracker,
        caller: Option<NodeId>,
    ) -> MutexGuard<'_, SessionTable> {
        let mut live = self.live.lock();
        let after = store.snapshot();
        let before = std::mem::replace(&mut live.state, after.clone());
        // Skip the diff if there are no sessions, as on a follower.
        if Arc::ptr_eq(&before, &after) || live.by_node.is_empty() {
            return live;
        }
        let affected = AffectedNodes::between(&before, &after);
        progress.record_affected(&affected, after.version);
        for (node, session) in live.by_node.iter_mut().filter(|(node, _)| affected.contains(**node)) {
            session.pending.merge(&affected, *node);
            if caller != Some(*node) {
                session.changed_tx.send_replace(());
            }
        }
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

    #[test]
    fn newest_session_supersedes_older_ones() {
        let (sessions, node) = (Sessions::default(), NodeId::from_random(1));
        let mut first = sessions.register(node);
        let mut second = sessions.register(node);
        assert!(first.superseded.try_recv().is_ok());
        sessions.release(&first);
        assert!(second.superseded.try_recv().is_err());
        let _third = sessions.register(node);
        assert!(second.superseded.try_recv().is_ok());
    }
}
