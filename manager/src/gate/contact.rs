//! Who is who, as far as this manager can know: what its state says of other managers counts while a leader keeps it up to date.

use std::sync::{Arc, Mutex, PoisonError};
use std::time::{Duration, Instant};

use api::identity::Peer;
use model::NodeRole;

use crate::access::{self, Caller};
use crate::store::Store;

/// A manager that has heard no leader that it knows for so long, four heartbeats, may be behind.
const SILENT: Duration = Duration::from_secs(1);

/// When a leader that the state knows has last spoken.
#[derive(Clone, Default)]
pub struct Contact(Arc<Mutex<Option<Instant>>>);

impl Contact {
    /// As [`access::identify`], but a manager that may be behind takes a manager's certificate at its word in Raft.
    pub fn identify(&self, store: &Store, peer: &Peer, path: &str) -> Result<Caller, String> {
        let state = store.snapshot();
        let (known, manager) =
            (access::identify(&state, peer, path), Caller::Node { node: peer.node, role: NodeRole::Manager });
        let heard = || self.0.lock().unwrap_or_else(PoisonError::into_inner);
        if known == Ok(manager) {
            if access::is_a_known_leader(&state, peer, path) {
                *heard() = Some(Instant::now());
            }
            return known;
        }
        let is_up_to_date =
            || store.leads() && store.raft().is_confirmed() || heard().is_some_and(|at| at.elapsed() < SILENT);
        if access::may_be_a_newer_manager(&state, peer, path) && !is_up_to_date() { Ok(manager) } else { known }
    }
}
