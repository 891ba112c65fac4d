//! Archives and extracts file trees through descriptors, so that a concurrent rename cannot redirect an operation.
//!
//! [`local`] opens the files of the CLI's user. The `image` crate opens those of containers, which needs Linux.

pub mod extract;
mod idmap;
pub mod local;
pub mod pack;

pub use extract::{Destination, ExtractOptions, ExtractStats, OnConflict, Owner, extract};
pub use idmap::IdMap;
pub use pack::PackStats;
