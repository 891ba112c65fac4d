//! The work on volumes that involves containers or other nodes. The crate `volume` keeps their files.
//!
//! - [`capture`]: crash-consistent copies, for which containers are paused
//! - [`mover`]: this node's part in moves of volumes between nodes, and in standby copies

pub mod capture;
pub mod mover;
