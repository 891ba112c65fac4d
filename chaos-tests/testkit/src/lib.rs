//! Code that the tests of several crates share: simulated hosts and clusters, polling, and seeded random input.
//!
//! This crate depends on no other Orca crate, so the tests of any crate can use it.
#![allow(clippy::unwrap_used, reason = "a test harness reports failures by panicking")]

mod cluster;
mod mutator;
mod random;

pub use cluster::{Cluster, Host, TIMEOUT};
pub use mutator::rounds;
pub use random::Random;
