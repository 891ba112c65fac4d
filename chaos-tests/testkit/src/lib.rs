//! Code that the tests of several crates share: simulated hosts and clusters, polling, and seeded random input.
//!
//! This crate depends on no other Orca crate, so the tests of any crate can use it.
#![allow(clippy::unwrap_used, reason = "a test harness reports failures by panicking")]

mod cluster;
mod command;
mod guest;
mod host_dir;
mod mutator;
mod random;
mod rootfs;
mod wait;

pub use cluster::{Cluster, Host, Switch};
pub use command::{netns_command, stdout_of};
pub use guest::Guest;
pub use guest::servers::Servers;
pub use host_dir::HostDir;
pub use mutator::rounds;
pub use random::Random;
pub use rootfs::busybox;
pub use wait::{TIMEOUT, Wait};
