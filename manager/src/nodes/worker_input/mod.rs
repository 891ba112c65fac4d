//! Validation of everything a node sends, before it is proposed to the Raft log. Pure.
//!
//! Oversized or unprintable values are repaired rather than rejected, so an honest node with unusual data keeps its
//! session. Reports about objects that belong to another node are dropped or rejected.

pub mod alerts;
mod budget;
mod canary;
mod description;
mod join;
mod load;
mod status;
#[cfg(test)]
mod tests;
mod text;

use std::net::SocketAddr;

use model::{NodeId, NodeRole};

use crate::state::State;
use crate::users::authz::Caller;

pub use budget::{Account, Budgets};
pub use canary::CanaryLedger;
pub use description::{truncated_lists, validate_description};
pub use join::{Join, assign_id, validate_address, validate_move};
pub use load::validate_load;
pub use status::validate_status;
pub use text::{sanitize_line, sanitize_multiline};

/// The authenticated node that sent a message.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Sender {
    pub node: NodeId,
    /// The sender's effective role. Size limits apply to all senders. Ownership checks are skipped for managers, which
    /// can write to the Raft log directly anyway.
    pub role: NodeRole,
}

impl Sender {
    /// Returns the current identity and role of `caller`, which authenticated as `node` earlier.
    ///
    /// Call this for every message of a stream, so that removal and demotion take effect on open streams.
    ///
    /// # Errors
    /// Returns [`Rejection::NotMember`] if the node has left the cluster or was removed.
    pub fn current(state: &State, caller: Caller, node: NodeId) -> Result<Self, Rejection> {
        let known = state.nodes.get(&node).filter(|known| !known.key.is_empty());
        let role = match (caller, known) {
            (Caller::Local, _) => NodeRole::Manager,
            (Caller::Node { role, .. }, Some(known)) => role.min(known.spec.role),
            _ => return Err(Rejection::NotMember { node }),
        };
        Ok(Self { node, role })
    }

    /// Returns whether the sender is a worker, and therefore untrusted.
    pub fn is_worker(self) -> bool {
        self.role == NodeRole::Worker
    }
}

/// The reason why a node's request is rejected.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum Rejection {
    #[error("node {node} was removed from the cluster, or has left it: run `orca swarm leave --force` on that node")]
    NotMember { node: NodeId },
    #[error("hostname {hostname:?} could be mistaken for the id of node {other}: change the hostname")]
    Hostname { hostname: String, other: NodeId },
    #[error(
        "address {endpoint} is in use by node {holder}: give this node its own --advertise-addr and --data-path-addr, or run \
         `orca node rm --force {holder}` if that node is gone"
    )]
    EndpointInUse { endpoint: SocketAddr, holder: NodeId },
    #[error("the advertise address {address:?} is not an IP address")]
    Address { address: String },
    #[error(
        "cannot join: the public key belongs to a node that has joined already, and the request is not signed with its key (that node's private key)"
    )]
    UnsignedKey,
    #[error(
        "the cluster already has {limit} {what}, which is the limit: remove unused nodes with \
         `orca node rm --force NODE`, and run `orca swarm join-token --rotate worker` if you did not add them"
    )]
    TooManyNodes { what: &'static str, limit: usize },
}
