//! The files of volumes.
//!
//! - [`exact`]: copies, synchronizes and archives a tree without losing anything
//! - [`fs_group`]: gives a group access to a tree
#![forbid(unsafe_code)]
#![cfg_attr(test, allow(clippy::unwrap_used))]

pub mod exact;
pub mod fs_group;
