//! The `raft` module compiled a second time for a simulated runtime, with a different [`runtime`], [`writer`]
//! and [`network`]. The log, records, snapshots, messages and replicated state are the real ones. There are no real
//! threads, clocks or sockets, so a seed determines the entire run.
#![allow(dead_code, reason = "the code that starts and serves a real node is unused in the simulation")]
#![allow(clippy::duplicate_mod, reason = "the simulation deliberately compiles these files a second time")]

#[path = "../encryption.rs"]
mod encryption;
mod executor;
#[path = "../log.rs"]
mod log;
#[path = "../membership.rs"]
mod membership;
mod network;
#[path = "../proposal.rs"]
mod proposal;
#[path = "../record.rs"]
mod record;
#[path = "../rpc_timeout.rs"]
mod rpc_timeout;
mod runtime;
#[path = "../snapshot.rs"]
mod snapshot;
#[path = "../state_machine.rs"]
mod state_machine;
#[path = "../storage.rs"]
mod storage;
mod test_consensus;
mod tests;
#[path = "../types.rs"]
mod types;
#[path = "../wal.rs"]
mod wal;
#[path = "../wire.rs"]
mod wire;
mod writer;

use super::{COMMIT_SIBLINGS, Member, Replica, Reply};

type OpenRaft = openraft::Raft<types::Types, state_machine::StateMachine>;
