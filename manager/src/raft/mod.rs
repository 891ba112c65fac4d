//! Raft: makes one order of all changes and keeps it on disk. openraft does the algorithm, and none of its types leave this
//! room or reach the disk.
//!
//! - [`Raft`]: one manager's member, on threads of its own so that no storm of other work delays it
//! - [`Replica`]: the state machine that entries are applied to
//! - `log`, `disk`, `intake`, `writer`: the log in redb, with group commit · `snapshot`, `machine`: raft snapshots
//! - `rounds`: proposals that go together · `group`: members that come and go · `rebuild`: logs that go on with one member
//! - `runtime`: what it all runs on · `simulated`: the same files once more, on a virtual clock
//! - `record`: what is written · `seal`, `key`: how it is encrypted · `network`, `pace`, `directory`, `service`, `wire`: other managers

mod appends;
mod directory;
mod disk;
mod group;
mod intake;
mod key;
mod leadership;
mod log;
mod machine;
mod member;
mod network;
mod pace;
pub(crate) mod rebuild;
mod record;
mod rounds;
mod runtime;
pub(crate) mod seal;
mod service;
#[cfg(test)]
mod simulated;
mod snapshot;
#[cfg(test)]
mod tests;
mod types;
mod wire;
mod writer;

use std::sync::Arc;

pub use group::missed;
pub use intake::FORMAT as INTAKE_FORMAT;
pub use key::{FORMAT as KEY_FORMAT, RaftKey};
pub use leadership::Leadership;
pub use member::{Member, Raft, RaftConfig};
pub use network::Peers;
pub use service::PeerApi;
pub use wire::FORMAT as MESSAGE_FORMAT;

use crate::state::Refusal;
use crate::store::Applied;

/// What came of an entry.
#[derive(Debug, Clone)]
pub enum Reply {
    /// An entry of Raft's own.
    Nothing,
    /// The change was made.
    Applied(Box<Applied>),
    /// The state machine refused it; nothing was changed.
    Refused(Refusal),
}

/// The replicated state machine.
pub trait Replica: Send + Sync + 'static {
    /// Applies the entry at `index` of the log. An error means that this release doesn't understand it, and ends Raft.
    fn apply(&mut self, index: u64, entry: &[u8]) -> Result<Reply, String>;
    /// The state as it is now, to be encoded later on another thread.
    fn freeze(&self) -> Arc<dyn Fn() -> Vec<u8> + Send + Sync>;
    /// Replaces the state by one that [`freeze`](Self::freeze) has given.
    fn restore(&mut self, state: &[u8]) -> Result<(), String>;
}
