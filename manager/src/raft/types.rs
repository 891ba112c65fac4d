//! openraft's generic types instantiated for Orca. They are not used outside the `raft` module.

use std::fmt;
use std::sync::Arc;

use openraft::type_config::alias;

use super::Reply;
use super::runtime::Runtime;
use crate::state::codec::EntryHeader;

openraft::declare_raft_types!(
    /// The openraft type configuration for Orca.
    pub Types: D = Proposal, R = Reply, NodeId = u64, Node = Address, AsyncRuntime = Runtime
);

pub type Entry = alias::EntryOf<Types>;
pub type LogId = alias::LogIdOf<Types>;
pub type LeaderId = alias::LeaderIdOf<Types>;
pub type Vote = alias::VoteOf<Types>;
pub type Membership = openraft::Membership<u64, Address>;
pub type StoredMembership = alias::StoredMembershipOf<Types>;
pub type SnapshotMeta = alias::SnapshotMetaOf<Types>;
pub type Payload = openraft::EntryPayload<Proposal, Membership>;

/// The encoded payload of a log entry, as passed to the state machine.
#[derive(Clone, PartialEq, Eq)]
pub struct Proposal(pub Arc<[u8]>);

/// Returns the number of requests whose changes `entries` hold. Every entry counts for at least one.
pub fn count_requests<'a>(entries: impl IntoIterator<Item = &'a Entry>) -> usize {
    let versions = |entry: &Entry| {
        let Payload::Normal(proposal) = &entry.payload else { return None };
        let header = EntryHeader::read(&proposal.0).ok()?;
        usize::try_from(header.version.checked_sub(header.base_version)?).ok()
    };
    entries.into_iter().map(|entry| versions(entry).unwrap_or(0).max(1)).fold(0, usize::saturating_add)
}

impl fmt::Debug for Proposal {
    // Never print the content: it may contain secrets.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} bytes", self.0.len())
    }
}

impl fmt::Display for Proposal {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Debug::fmt(self, f)
    }
}

/// A manager's Raft listen address, `HOST:PORT`. Empty while the cluster has only one manager.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Address(pub String);
