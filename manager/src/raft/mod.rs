//! Raft consensus: orders and persists all changes to the cluster state. The openraft crate implements the algorithm.
//! Its types are not exposed outside this module or written to disk.
//!
//! - [`store`]: reads and changes the state, for all other modules
//! - [`migration`]: opens what earlier builds have stored
//! - [`projects`]: the files of a swarm member's Compose projects
//! - [`Raft`]: this manager's Raft member. It runs on dedicated threads, so that other load cannot delay it
//! - [`Replica`]: the state machine that entries are applied to
//! - `log`, `storage`, `wal`, `writer`: the log in redb, with group commit
//! - `snapshot`, `state_machine`: Raft snapshots
//! - `proposal`: the leader's steps for one entry
//! - `replay`: reading the files of a manager that is not running
//! - `membership`: membership changes
//! - `outage`: detection of periods without a leader
//! - `force_new_cluster`: recovery of a log as a single-member cluster
//! - `runtime`: the async runtime
//! - `simulated`: the same source files, compiled against a virtual clock
//! - `record`: the on-disk record format
//! - `encryption`, `dek`, `autolock`: encryption at rest
//! - `round_trip`: protection of a leader on slow links
//! - `network`, `connections`, `rpc_timeout`, `address_book`, `service`, `wire`: communication with other managers

mod address_book;
mod append_stream;
pub(crate) mod autolock;
mod connections;
mod dek;
pub mod disk_space;
pub(crate) mod encryption;
pub(crate) mod force_new_cluster;
mod leadership;
mod log;
mod membership;
pub mod migration;
mod network;
mod node;
mod outage;
pub mod projects;
mod proposal;
mod record;
mod replay;
mod round_trip;
mod rpc_timeout;
mod runtime;
mod service;
#[cfg(test)]
mod simulated;
mod snapshot;
mod state_machine;
mod storage;
pub mod store;
#[cfg(test)]
mod tests;
mod types;
mod wal;
mod wire;
mod writer;

use std::sync::Arc;

use crate::state::codec::CodecError;
use state_machine::StateMachine;
use types::Types;

pub use dek::{FILE as KEY_FILE, FORMAT as KEY_FORMAT, RaftKey};
pub use leadership::Leadership;
pub use log::FILE as LOG_FILE;
pub use membership::{UNREACHABLE_AFTER, missing_for_quorum};
pub use network::PeerConfig;
pub use node::{LOG_MARKER, Raft, RaftConfig, RaftStatus};
pub(crate) use node::{verify_key, was_opened_by_this_release};
pub(crate) use replay::replay;
pub use service::PeerApi;
pub use snapshot::FILE as SNAPSHOT_FILE;
pub use wal::FORMAT as INTAKE_FORMAT;
pub use wire::FORMAT as MESSAGE_FORMAT;

/// Number of requests in one write from which Raft and the proposer favor throughput over latency. Modeled on
/// PostgreSQL's `commit_siblings`.
pub const COMMIT_SIBLINGS: usize = 5;

type OpenRaft = openraft::Raft<Types, StateMachine>;

/// The result of applying a log entry.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Reply {
    Applied,
    /// The entry was applied, and has changed the state's format. A snapshot should replace the earlier entries.
    Converted,
    /// The entry has changed nothing: it is internal to Raft, or was made for another state.
    Skipped,
}

/// The replicated state machine.
pub trait Replica: Send + Sync + 'static {
    /// Applies a log entry. Returns an error if this Orca version cannot decode the entry, which stops Raft.
    fn apply(&mut self, entry: &[u8]) -> Result<Reply, CodecError>;

    /// Returns whether readers see the effect of every applied entry.
    fn is_settled(&self) -> bool {
        true
    }

    /// Lets readers see the effect of every applied entry. It is slow, and so is called once for many entries.
    fn settle(&mut self) -> Result<(), CodecError> {
        Ok(())
    }

    /// Captures the current state. The returned function encodes it, and can be called later on another thread.
    fn freeze(&self) -> Arc<dyn Fn() -> Vec<u8> + Send + Sync>;
    /// Replaces the state with one encoded by [`freeze`](Self::freeze).
    fn restore(&mut self, state: &[u8]) -> Result<(), CodecError>;
}

/// A manager's membership in the Raft group.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Member {
    /// The member's Raft ID.
    pub raft_id: u64,
    /// The member's listen address.
    pub address: String,
    /// Whether the member is a voter. A learner that is still catching up is not.
    pub is_voter: bool,
    /// Whether the member has responded to the leader recently. Only the leader tracks this; followers report `true`
    /// for all members.
    pub is_reachable: bool,
}
