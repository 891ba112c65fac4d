//! Archives and extracts file trees through descriptors, so that a concurrent rename cannot redirect an operation.
//!
//! [`local`] opens the files of the CLI's user. `node`, `cursor`, `remove` and `size` work on those of containers,
//! which needs Linux.

#[cfg(target_os = "linux")]
pub mod cursor;
pub mod extract;
mod idmap;
pub mod local;
#[cfg(target_os = "linux")]
pub mod node;
pub mod pack;
#[cfg(target_os = "linux")]
pub mod remove;
#[cfg(target_os = "linux")]
pub mod size;

pub use extract::{Destination, ExtractOptions, ExtractStats, OnConflict, Owner, extract};
pub use idmap::IdMap;
pub use pack::PackStats;
