//! Backups in restic's repository format.
//!
//! - [`Store`]: named files in [`S3`] or a [`Directory`], and the wrappers [`Prefix`] and [`Confined`]
//! - [`remote`]: a store at the other end of a pair of message streams
//! - [`job`]: the operations on a repository
//! - [`run()`]: runs a job in a helper process, so that no daemon parses a repository
#![forbid(unsafe_code)]
#![cfg_attr(test, allow(clippy::unwrap_used))]

mod child;
mod error;
mod id;
pub mod job;
mod layout;
mod link;
mod parallel;
mod random;
pub mod remote;
mod repository;
mod run;
mod store;
#[cfg(test)]
mod tests;

pub use child::helper_main;
pub use error::{Error, ErrorKind};
pub use job::{Password, Progress};
pub use run::{run, run_with_progress};
pub use store::confined::{Access, Confined};
pub use store::directory::Directory;
pub use store::prefix::Prefix;
pub use store::s3::{DeletedFiles, S3, S3Config};
pub use store::{Entry, MAX_FILE_BYTES, SharedStore, Store};
