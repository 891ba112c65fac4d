//! Validates join requests and advertise addresses.

use std::net::IpAddr;

use model::{Node, NodeId, NodeRole, NodeState};

use super::Rejection;
use super::text::sanitize_line;
use crate::state::State;

/// Maximum number of nodes in the cluster, including those that have left and were not removed.
const NODES_MAX: usize = 10_000;
/// Maximum number of pending nodes, which have a certificate but have never opened a session. A legitimate node is
/// pending for about a second.
const PENDING_MAX: usize = 1_000;

/// A request with a valid join token.
#[derive(Debug, Clone, Copy)]
pub struct Join<'a> {
    /// The role that the token grants.
    pub role: NodeRole,
    /// The joining machine's public key (SubjectPublicKeyInfo).
    pub key: &'a [u8],
    /// Whether the request proves possession of the private key.
    pub is_signed: bool,
}

/// Returns the ID for the joining node: `fresh`, unless the request retries a join whose response was lost.
///
/// The ID of a node that has ever opened a session is never returned, so a join cannot inherit labels, tasks or leases.
///
/// # Errors
/// Returns [`Rejection::UnsignedKey`] for an unsigned request with a known key. Returns [`Rejection::TooManyNodes`]
/// only for a worker token, so that managers can still be added.
pub fn assign_id(state: &State, join: Join<'_>, fresh: NodeId) -> Result<NodeId, Rejection> {
    let same_key = || state.nodes.with_key(join.key);
    // A known key requires a signature. The public key alone proves nothing, because a node shows it to any client that
    // connects.
    if !join.is_signed && same_key().next().is_some() {
        return Err(Rejection::UnsignedKey);
    }

    let is_pending = |node: &&Node| node.state == NodeState::Unknown;
    if let Some(retried) = same_key().filter(is_pending).find(|node| node.spec.role == join.role) {
        return Ok(retried.id);
    }

    let limits = [
        ("nodes", state.nodes.len(), NODES_MAX),
        ("nodes that joined but never connected", state.nodes.pending(), PENDING_MAX),
    ];
    match limits.into_iter().find(|(_, count, limit)| count >= limit && join.role == NodeRole::Worker) {
        Some((what, _, limit)) => Err(Rejection::TooManyNodes { what, limit }),
        None => Ok(fresh),
    }
}

/// Returns an advertise address in canonical form. An empty address, which means "not given", stays empty.
///
/// # Errors
/// Returns [`Rejection::Address`] if `address` is not an IP address.
pub fn validate_address(address: &str) -> Result<String, Rejection> {
    match address.parse::<IpAddr>() {
        Ok(parsed) => Ok(parsed.to_canonical().to_string()),
        Err(_) if address.is_empty() => Ok(String::new()),
        Err(_) => Err(Rejection::Address { address: sanitize_line(address, 64) }),
    }
}

/// Returns the new advertise address of a node that renews its certificate, or `None` to keep the recorded address.
///
/// If a worker requests the address of another ready node, returns `None` rather than an error, so that the certificate
/// renewal still succeeds.
///
/// # Errors
/// Same as [`validate_address`].
pub fn validate_move(state: &State, node: &Node, address: &str) -> Result<Option<String>, Rejection> {
    let address = validate_address(address)?;
    let is_taken = || state.nodes.with_address(&address).any(|other| other.state == NodeState::Ready);
    let stays = address.is_empty() || address == node.address || node.spec.role == NodeRole::Worker && is_taken();
    Ok((!stays).then_some(address))
}
