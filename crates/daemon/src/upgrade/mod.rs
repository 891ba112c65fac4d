//! Replaces the binary of a running daemon and keeps its PID. Containers, the overlay network and DNS keep working. If
//! the new binary fails to start, the previous one is restored.
//!
//! - `service`: receives the new binary and checks that it supports this node's data formats ([`compat`])
//! - [`trampoline`]: the small process that runs between two daemons and tests the new one
//! - `handover`: what each of these processes passes to the next one
//! - `reaper`: reaps the children inherited from the previous daemon

pub mod compat;
mod handover;
mod reaper;
mod service;
pub mod trampoline;

pub(crate) use handover::{Handover, Trial};
pub(crate) use reaper::reap;
pub(crate) use service::{DaemonApi, Staged};
