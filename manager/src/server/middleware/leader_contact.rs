//! Tracks when this manager last heard from the leader. Without recent contact, the local state may be too stale to
//! identify other managers.

use std::sync::Arc;
use std::time::{Duration, Instant};

use api::identity::Peer;
use model::NodeRole;
use parking_lot::Mutex;

use crate::raft::store::Store;
use crate::users::authz::{self, Caller, Denial};

/// How long a manager may go without contact from a known leader before its state counts as possibly stale. This equals
/// four Raft heartbeats.
const STALE_AFTER: Duration = Duration::from_secs(1);

/// The time of the last message from a leader that is listed in the state.
#[derive(Clone, Default)]
pub struct LeaderContact(Arc<Mutex<Option<Instant>>>);

impl LeaderContact {
    /// Identifies a peer like [`authz::identify`](crate::users::authz::identify). If this manager's state may be stale,
    /// it trusts the manager role in the peer's certificate for Raft calls.
    pub fn identify(&self, store: &Store, peer: &Peer, path: &str) -> Result<Caller, Denial> {
        let state = store.snapshot();
        let known = authz::identify(&state, peer, path);
        let manager = Caller::Node { node: peer.node, role: NodeRole::Manager };
        let last_contact = || self.0.lock();
        if known == Ok(manager) {
            if authz::is_from_known_leader(&state, peer, path) {
                *last_contact() = Some(Instant::now());
            }
            return known;
        }

        let is_up_to_date = || {
            store.is_leader() && store.raft().is_confirmed()
                || last_contact().is_some_and(|at| at.elapsed() < STALE_AFTER)
        };
        if authz::may_be_new_manager(&state, peer, path) && !is_up_to_date() { Ok(manager) } else { known }
    }
}
