//! The `raft` module compiled a second time for openraft's simulated runtime, with a different [`runtime`], [`writer`]
//! and [`network`]. The log, records, snapshots, messages and replicated state are the real ones. There are no real
//! threads, clocks or sockets, so a seed determines the entire run (ADR 26).
#![allow(dead_code, reason = "the code that starts and serves a real node is unused in the simulation")]
#![allow(clippy::duplicate_mod, reason = "the simulation deliberately compiles these files a second time")]

#[path = "../disk.rs"]
mod disk;
#[path = "../group.rs"]
mod group;
#[path = "../intake.rs"]
mod intake;
#[path = "../log.rs"]
mod log;
#[path = "../machine.rs"]
mod machine;
mod network;
#[path = "../pace.rs"]
mod pace;
#[path = "../../../../chaos-tests/src/random.rs"]
mod random;
#[path = "../record.rs"]
mod record;
#[path = "../rounds.rs"]
mod rounds;
mod runtime;
#[path = "../seal.rs"]
mod seal;
#[path = "../snapshot.rs"]
mod snapshot;
mod tests;
#[path = "../types.rs"]
mod types;
#[path = "../wire.rs"]
mod wire;
mod writer;

use super::{Member, Replica, Reply};

type OpenRaft = openraft::Raft<types::Types, machine::Machine>;
