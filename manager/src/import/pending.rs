//! Import requests that wait for approval. They are kept in the leader's memory only, so an unapproved request never
//! grows the log. After a leader change the joining node repeats its request.

use std::collections::VecDeque;

use model::{NodeId, Timestamp};
use parking_lot::Mutex;

/// Maximum number of pending requests. When it is reached, a new request evicts the oldest.
pub(super) const PENDING_MAX: usize = 16;

/// An import request as shown for approval. It contains no secret values and no control characters other than newlines.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PendingImport {
    pub id: String,
    /// The node that sent the request.
    pub node: NodeId,
    /// The address that the node reports.
    pub address: String,
    /// A multi-line description of the objects to import.
    pub description: String,
    /// The reason why the cluster would have rejected the import at the time of the request, if any.
    pub conflict: Option<String>,
    pub expires_at: Timestamp,
}

/// The pending requests, oldest first.
#[derive(Debug, Default)]
pub struct PendingImports(Mutex<VecDeque<PendingImport>>);

impl PendingImports {
    /// Adds a request. It replaces any earlier one with the same id or from the same node.
    pub fn add(&self, request: PendingImport) {
        let mut pending = self.0.lock();
        pending.retain(|other| other.id != request.id && other.node != request.node);
        if pending.len() == PENDING_MAX {
            pending.pop_front();
        }
        pending.push_back(request);
    }

    /// Removes the request with this id, if there is one.
    pub fn remove(&self, id: &str) {
        self.0.lock().retain(|request| request.id != id);
    }

    /// Returns the requests that have not expired at `now`.
    pub fn list(&self, now: Timestamp) -> Vec<PendingImport> {
        let mut pending = self.0.lock();
        pending.retain(|request| now < request.expires_at);
        pending.iter().cloned().collect()
    }
}
