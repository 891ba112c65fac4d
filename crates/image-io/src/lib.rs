//! Reads and writes archives, blobs and OCI layouts on any Unix. The CLI and the `image` crate share this code.
//!
//! | module | purpose |
//! |---|---|
//! | [`archive`] | reads untrusted tar archives and compressed streams within limits |
//! | [`content`] | content-addressed blobs, verified on write and read |
//! | [`layout`] | OCI layouts in directories and archives |
//! | `lookup` | path lookups that the kernel confines to a directory; only on Linux |
//! | [`tree`] | archives and extracts file trees |
//! | [`create`], [`remove`], [`entry_path`], [`ids`], [`xattr`] | the steps that all writers of file trees share |
#![forbid(unsafe_code)]
#![cfg_attr(test, allow(clippy::unwrap_used))]

pub mod archive;
pub mod content;
pub mod create;
pub mod entry_path;
pub mod error;
pub mod hashing;
pub mod ids;
pub mod layout;
#[cfg(target_os = "linux")]
pub mod lookup;
pub mod remove;
pub mod tree;
pub mod xattr;

pub use archive::Limits;
pub use error::{Error, Result};
