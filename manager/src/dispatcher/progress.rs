//! Tracks which state version each node has acknowledged, across all sessions of the current Raft term.

use std::sync::{Mutex, PoisonError};
use std::time::Duration;

use model::{Assignments, NodeId};
use tokio::sync::watch;
use tokio::time::Instant;

use crate::assignment::{Audience, Balancers, Event};
use crate::state::State;

/// Thread-safe tracker of the agents' acknowledgements.
pub struct Progress {
    start: Instant,
    term: Mutex<(u64, Balancers)>,
    /// Signaled when a node's acknowledged version may have advanced.
    changes: watch::Sender<()>,
}

impl Default for Progress {
    fn default() -> Self {
        Self { start: Instant::now(), term: Mutex::default(), changes: watch::Sender::new(()) }
    }
}

impl Progress {
    /// Discards the acknowledgements of earlier terms.
    pub fn begin(&self, term: u64) {
        let mut known = self.term.lock().unwrap_or_else(PoisonError::into_inner);
        if known.0 != term {
            *known = (term, Balancers::default());
        }
    }

    /// Records an event from a node's session.
    pub fn note(&self, node: NodeId, session: u64, event: Event) {
        let further = self.term.lock().unwrap_or_else(PoisonError::into_inner).1.step(node, session, event);
        if further {
            self.changes.send_replace(());
        }
    }

    /// Records which nodes the change to `version` affects.
    pub fn concern(&self, audience: &Audience, version: u64) {
        self.term.lock().unwrap_or_else(PoisonError::into_inner).1.concern(audience, version);
        self.changes.send_replace(());
    }

    /// Returns a receiver that is notified when a node's acknowledged version may have advanced.
    pub fn watch(&self) -> watch::Receiver<()> {
        self.changes.subscribe()
    }

    /// Delays task shutdowns in a node's assignments while load balancers may still route to those tasks. Returns the
    /// latest time to check again, or `None` if nothing was delayed.
    pub fn hold_back(&self, state: &State, told: &mut Assignments) -> Option<Instant> {
        let now = self.start.elapsed();
        let again = self.term.lock().unwrap_or_else(PoisonError::into_inner).1.hold_back(state, told, now);
        // Add a millisecond to be sure that the deadline has passed.
        again.map(|at| self.start + at + Duration::from_millis(1))
    }
}
