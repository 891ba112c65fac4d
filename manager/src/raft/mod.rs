//! Raft consensus: orders and persists all changes to the cluster state. The openraft crate implements the algorithm.
//! Its types are not exposed outside this module or written to disk.
//!
//! - [`Raft`]: this manager's Raft member. It runs on dedicated threads, so that other load cannot delay it
//! - [`Replica`]: the state machine that entries are applied to
//! - `log`, `storage`, `wal`, `writer`: the log in redb, with group commit
//! - `snapshot`, `state_machine`: Raft snapshots
//! - `batcher`: proposal batching
//! - `membership`: membership changes
//! - `outage`: detection of periods without a leader
//! - `force_new_cluster`: recovery of a log as a single-member cluster
//! - `runtime`: the async runtime
//! - `simulated`: the same source files, compiled against a virtual clock
//! - `record`: the on-disk record format
//! - `encryption`, `dek`: encryption at rest
//! - `network`, `rpc_timeout`, `address_book`, `service`, `wire`: communication with other managers

mod address_book;
mod append_stream;
mod batcher;
mod dek;
pub(crate) mod encryption;
pub(crate) mod force_new_cluster;
mod leadership;
mod log;
mod membership;
mod network;
mod node;
mod outage;
mod record;
mod rpc_timeout;
mod runtime;
mod service;
#[cfg(test)]
mod simulated;
mod snapshot;
mod state_machine;
mod storage;
#[cfg(test)]
mod tests;
mod types;
mod wal;
mod wire;
mod writer;

use std::sync::Arc;

pub use dek::{FILE as KEY_FILE, FORMAT as KEY_FORMAT, RaftKey};
pub use leadership::Leadership;
pub use log::FILE as LOG_FILE;
pub use membership::missing_for_quorum;
pub use network::PeerConfig;
pub(crate) use node::verify_key;
pub use node::{LOG_MARKER, Member, Raft, RaftConfig, RaftStatus};
pub use service::PeerApi;
pub use snapshot::FILE as SNAPSHOT_FILE;
pub use wal::FORMAT as INTAKE_FORMAT;
pub use wire::FORMAT as MESSAGE_FORMAT;

use crate::state::codec::CodecError;
use crate::state::{ApplyError, Event, State};

/// The result of a successful proposal.
#[derive(Debug, Clone)]
pub struct Applied {
    /// The state before the entry was applied.
    pub before: Arc<State>,
    /// The state after the entry was applied.
    pub after: Arc<State>,
    /// The objects that the entry changed.
    pub events: Vec<Event>,
}

/// The result of applying a log entry.
#[derive(Debug, Clone)]
pub enum Reply {
    /// The entry is internal to Raft and has no command.
    Internal,
    /// The change was applied.
    Applied(Box<Applied>),
    /// The state machine rejected the change, and nothing was modified.
    Rejected(ApplyError),
}

/// The replicated state machine.
pub trait Replica: Send + Sync + 'static {
    /// Applies the log entry at `index`. Returns an error if this Orca version cannot decode the entry, which stops
    /// Raft.
    fn apply(&mut self, index: u64, entry: &[u8]) -> Result<Reply, CodecError>;
    /// Captures the current state. The returned function encodes it, and can be called later on another thread.
    fn freeze(&self) -> Arc<dyn Fn() -> Vec<u8> + Send + Sync>;
    /// Replaces the state with one encoded by [`freeze`](Self::freeze).
    fn restore(&mut self, state: &[u8]) -> Result<(), CodecError>;
}
