//! Tracks which state version each node has acknowledged, across all sessions of the current Raft term.

use std::time::Duration;

use model::{Assignments, NodeId, NodeState};
use parking_lot::Mutex;
use tokio::sync::watch;
use tokio::time::Instant;

use crate::nodes::assignment::{AffectedNodes, DrainBarrier, Event};
use crate::raft::store::Store;
use crate::state::State;

/// Thread-safe tracker of the agents' acknowledgements.
pub struct AckTracker {
    start: Instant,
    term: Mutex<(u64, DrainBarrier)>,
    /// Signaled when an awaited node may have caught up.
    changes: watch::Sender<()>,
}

impl Default for AckTracker {
    fn default() -> Self {
        Self { start: Instant::now(), term: Mutex::default(), changes: watch::Sender::new(()) }
    }
}

impl AckTracker {
    /// Discards the acknowledgements of earlier terms.
    pub fn start_term(&self, term: u64) {
        let mut known = self.term.lock();
        if known.0 != term {
            *known = (term, DrainBarrier::default());
            // Waiters must mark their nodes as awaited again.
            self.changes.send_replace(());
        }
    }

    /// Records an event from a node's session.
    pub fn record(&self, node: NodeId, session: u64, event: Event) {
        let may_end_wait = {
            let barrier = &mut self.term.lock().1;
            barrier.step(node, session, event) && barrier.take_awaited(node)
        };
        if may_end_wait {
            self.changes.send_replace(());
        }
    }

    /// Records which nodes the change to `version` affects.
    pub fn record_affected(&self, affected: &AffectedNodes, version: u64) {
        self.term.lock().1.record_affected(affected, version);
        self.changes.send_replace(());
    }

    /// Returns a receiver that is notified when an awaited node may have caught up.
    pub fn watch(&self) -> watch::Receiver<()> {
        self.changes.subscribe()
    }

    /// Waits until every node that is not down has applied the state up to `version`.
    pub async fn wait_until_applied(&self, store: &Store, version: u64) {
        let mut changes = self.watch();
        let is_applied = |state: &State| {
            let mut nodes = state.nodes.values().filter(|node| node.state != NodeState::Down);
            nodes.all(|node| self.term.lock().1.poll_applied(node.id, version))
        };
        while !is_applied(&store.snapshot()) && changes.changed().await.is_ok() {}
    }

    /// Waits until `node` has applied the state up to `version`.
    pub async fn wait_for_node(&self, node: NodeId, version: u64) {
        let mut changes = self.watch();
        let is_applied = || self.term.lock().1.poll_applied(node, version);
        while !is_applied() && changes.changed().await.is_ok() {}
    }

    /// Delays task shutdowns in a node's assignments while load balancers may still route to those tasks. Returns the
    /// latest time to check again, or `None` if nothing was delayed.
    pub fn delay_shutdowns(&self, state: &State, assigned: &mut Assignments) -> Option<Instant> {
        let now = self.start.elapsed();
        let recheck_at = self.term.lock().1.delay_shutdowns(state, assigned, now);
        // Add a millisecond to be sure that the deadline has passed.
        recheck_at.map(|at| self.start + at + Duration::from_millis(1))
    }
}
