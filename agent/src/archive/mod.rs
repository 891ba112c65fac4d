//! Access to a container's files for `cp`, `diff`, `export` and `commit`.
//!
//! All work happens in a helper process, `orca files`. A hostile container or a hung filesystem therefore cannot
//! consume the daemon's memory or threads, and the work stops when the client disconnects. The helper opens the
//! container's root directory and resolves all paths below it ([`image::fs_archive`]).
//!
//! - [`ArchiveRequest`], [`RootfsSource`], [`Report`]: the request, its target and its result
//! - [`main`]: the helper's entry point
//! - [`path`]: path handling for `cp` (pure)
//! - [`HelperProcess`]: the daemon's handle to the helper

mod child;
mod client;
pub mod path;
mod protocol;
mod rootfs;

pub use child::main;
pub use client::{HelperProcess, Output};
pub use protocol::{
    ArchiveRequest, ArchiveResponse, FileOperation, HelperError, Report, RootfsSource, Stat, StoppedMount,
};
